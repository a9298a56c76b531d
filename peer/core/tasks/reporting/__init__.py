"""A task's status, advice and consent text, as the commands and the page report them."""
