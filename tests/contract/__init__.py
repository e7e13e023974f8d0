"""What released commits answered, and that today's program still does."""
