// Package delegation creates, renews and removes delegation tokens (KIP-48, KIP-373).
//
// The tokens are in the metadata; this package has no state. A token's password is the HMAC of its
// ID under a secret in the nodes' configuration. The metadata have only a digest of the HMAC, so
// neither the secret nor a password is stored there or passes between nodes, and a node can tell if
// a token was created with another secret.
//
// Package kafkaapi checks the permissions of clients, and package auth their logins. Start reading
// at issuer.go.
package delegation
