version: v2
lint:
  use: [STANDARD]
breaking:
  # The strictest category: it also protects the code that clients generate from these files.
  use: [FILE]
