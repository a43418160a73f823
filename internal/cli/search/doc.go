// Package search implements the commands that let the nodes search for records: `chronik search`
// and `chronik trace` by a query, and `chronik get` and `chronik delete-key` by a key. `chronik
// erase` erases what they find, and `chronik erasures` prints its receipt.
package search
