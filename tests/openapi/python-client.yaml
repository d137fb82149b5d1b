# The generator has no XML support, so ISO 20022 messages are passed as bytes.
content_type_overrides:
  application/xml: application/octet-stream
# Skip formatting of the generated code.
post_hooks: []
