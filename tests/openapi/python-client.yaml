# The generator has no XML or Parquet support, so ISO 20022 messages and training sets are passed as bytes.
content_type_overrides:
  application/xml: application/octet-stream
  application/vnd.apache.parquet: application/octet-stream
# Skip formatting of the generated code.
post_hooks: []
