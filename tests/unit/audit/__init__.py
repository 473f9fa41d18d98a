"""The audit: the store on both databases, the hash chain, the pages, the import, and notifications."""
