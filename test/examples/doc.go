// Package examples runs the programs of the guides as they stand on their pages, and a real client
// through a published port.
package examples
