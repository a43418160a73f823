package broker

import (
	"context"

	"chronik/internal/base/config"
)

// Node is the part of a [Broker] that a process needs to run it; the methods are documented there.
// It hides the node's parts, whose generic types Go would compile again in the caller's package.
type Node interface {
	Start(context.Context) error
	BeginStop(context.Context)
	Close(context.Context) error

	Serves() (kafkaAddrs []string, httpAddr string)
	ConsoleURL() string
	TrustsLocalClients() bool
	SchemasURL() string
	NewData() bool
	RecordedProtection() bool
}

// NewNode is like [New]. Inlining it would show the parts to the caller after all.
//
//go:noinline
func NewNode(cfg *config.Config, deps Deps) Node { return New(cfg, deps) }
