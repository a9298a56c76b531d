"""The error that an invalid expression or query raises."""


class StudyError(ValueError):
    """A federated analytics request is invalid or cannot be answered. Later queries are unaffected."""
