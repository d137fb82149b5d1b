name: Bug report
description: Report incorrect behavior. For a vulnerability, follow SECURITY.md instead.
labels: [bug]
body:
  - type: input
    attributes:
      label: Version
      description: The output of `tollgate --version`, and the number of nodes.
    validations:
      required: true
  - type: textarea
    attributes:
      label: Steps to reproduce
      description: Include the schema, rules and commands. Remove card numbers, personal data and secrets.
    validations:
      required: true
  - type: textarea
    attributes:
      label: Expected and actual behavior
      description: Include error messages and the relevant part of the server's log.
    validations:
      required: true
