"""What a person or a tool uses: the command line, the API, the pages and the demo."""
