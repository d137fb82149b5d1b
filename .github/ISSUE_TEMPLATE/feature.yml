name: Feature request
description: Describe a task that is difficult or impossible with Tollgate.
labels: [enhancement]
body:
  - type: textarea
    attributes:
      label: Problem
      description: What are you trying to do, and how do you do it today?
    validations:
      required: true
  - type: textarea
    attributes:
      label: Proposal
