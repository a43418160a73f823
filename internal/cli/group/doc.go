// Package group implements `chronik group`, which lists, describes, resets and deletes consumer,
// share and streams groups. Start reading at group.go.
package group
