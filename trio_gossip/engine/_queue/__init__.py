"""What is to be told to all: in which order, how often, how soon again."""
