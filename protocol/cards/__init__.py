"""Task cards: their fields, validation, drafts, revisions and notices."""
