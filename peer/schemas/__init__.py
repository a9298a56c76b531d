"""The requests and responses of the REST API, which the daemon and its clients share."""
