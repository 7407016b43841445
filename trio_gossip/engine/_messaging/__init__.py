"""Messages of the application: broadcasts, long ones, missed ones, those to one member."""
