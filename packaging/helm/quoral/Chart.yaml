apiVersion: v2
name: quoral
description: A Dynamo-style leaderless quorum key-value database
type: application
# `packaging/version` copies both versions from Cargo.toml.
version: "0.5.0"
appVersion: "0.5.0"
kubeVersion: ">=1.25.0-0"
