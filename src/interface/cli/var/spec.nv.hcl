# Path of the variable. A path on the command line takes precedence:
# stead var put other/path @spec.nv.hcl
path = "path/to/variable"

# Namespace of the variable. The -namespace flag takes precedence.
# namespace = "default"

# Items: strings of at most 64 KiB in total, stored encrypted.
# Keys without dots and dashes are easier to use in templates.
items {
  key1 = "value 1"
  key2 = "value 2"
}
