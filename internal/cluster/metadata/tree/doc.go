// Package tree is the persistent sorted map of a metadata image: an AVL tree whose changes copy the
// path to the changed node. The sorted map of benbjohnson/immutable copies four times as many bytes
// for a change.
//
// The types have no methods, on purpose. Go compiles the methods of a generic type again in every
// package that can reach the type through fields or signatures (golang/go#56718). An image has 17
// maps and 70 packages reach it, so each method would be compiled thousands of times. A function is
// compiled only where it is called.
package tree
