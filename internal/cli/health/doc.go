// Package health implements `chronik health`, a health probe for containers that have no other
// tool, such as curl.
package health
