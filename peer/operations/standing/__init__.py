"""Standing consent: the acceptance of requests within limits that the owner has set in advance."""
