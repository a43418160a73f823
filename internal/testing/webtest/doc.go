// Package webtest has metadata without a controller, and checks of responses, for the tests of
// package web and of the packages with its routes.
package webtest
