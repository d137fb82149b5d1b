# The generator has no support for XML, Parquet or JSON Lines, so they are passed as bytes.
content_type_overrides:
  application/xml: application/octet-stream
  application/vnd.apache.parquet: application/octet-stream
  application/x-ndjson: application/octet-stream
# Skip formatting of the generated code.
post_hooks: []
