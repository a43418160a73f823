// Package finding collects the warnings and notes that a link has for its operator, and tells
// permanent errors from those that a retry may cure.
package finding
