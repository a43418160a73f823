// Package install installs chronik as users do, from a clone and from each package, and runs a node
// outside the checkout.
package install
