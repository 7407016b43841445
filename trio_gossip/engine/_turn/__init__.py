"""What one turn works with: time, deadlines, open questions, packets that go out."""
