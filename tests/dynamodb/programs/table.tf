# A table as it is declared for production. The script `tofu` applies it.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

variable "endpoint" { type = string }
variable "is_changed" { type = bool }

provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  endpoints {
    dynamodb = var.endpoint
    # The provider looks up the default key of an encrypted table, and goes on when that is refused.
    kms = var.endpoint
  }
}

resource "aws_dynamodb_table" "orders" {
  name             = "Orders"
  billing_mode     = "PAY_PER_REQUEST"
  hash_key         = "customer"
  range_key        = "id"
  stream_enabled   = true
  stream_view_type = var.is_changed ? "KEYS_ONLY" : "NEW_AND_OLD_IMAGES"
  tags             = { stage = var.is_changed ? "production" : "test" }

  dynamic "attribute" {
    for_each = { customer = "S", id = "S", shop = "S", country = "S", status = "S", total = "N" }
    content {
      name = attribute.key
      type = attribute.value
    }
  }

  local_secondary_index {
    name            = "by_total"
    range_key       = "total"
    projection_type = "KEYS_ONLY"
  }

  dynamic "global_secondary_index" {
    for_each = var.is_changed ? ["by_shop", "added"] : ["by_shop"]
    content {
      name            = global_secondary_index.value
      projection_type = "ALL"
      dynamic "key_schema" {
        for_each = [["shop", "HASH"], ["country", "HASH"], ["status", "RANGE"], ["total", "RANGE"]]
        content {
          attribute_name = key_schema.value[0]
          key_type       = key_schema.value[1]
        }
      }
    }
  }

  server_side_encryption {
    enabled     = true
    kms_key_arn = var.is_changed ? "arn:aws:kms:us-east-1:000000000000:key/orders" : null
  }

  point_in_time_recovery {
    enabled = true
  }

  ttl {
    enabled        = true
    attribute_name = "ends"
  }
}
