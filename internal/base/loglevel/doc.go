// Package loglevel changes at run time what a node logs: for all components, or for single ones.
//
// Owner of state: [Levels]. Loggers choose their component with the attribute "component".
package loglevel
