"""Azure Blob Storage as an under store."""
