package kafkaapi

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/loglevel"
)

// loggerEntries returns this node's log levels, as the configuration of its loggers.
func (h *Handlers) loggerEntries(name string) ([]config.Entry, error) {
	levels := loglevel.Of(h.Logger)
	if levels == nil {
		return nil, kafka.ErrInvalidRequest.With("this node's logger has no levels that can be changed")
	}
	if err := h.checkBrokerName(name); err != nil {
		return nil, err
	}
	var entries []config.Entry
	all := levels.All()
	for _, logger := range slices.Sorted(maps.Keys(all)) {
		entries = append(entries, config.Entry{Key: &config.Key{Name: logger}, Value: loglevel.Name(all[logger]), Set: true, Source: config.FromLogger})
	}
	return entries, nil
}

// changeLoggers changes log levels of this node, either all of them or none, until the node stops.
// It refuses the same requests as Kafka.
func (c *configChange) changeLoggers() error {
	if c.replace {
		return kafka.ErrInvalidRequest.With("use IncrementalAlterConfigs for loggers")
	}
	known, err := c.h.loggerEntries(c.key.name)
	if err != nil {
		return err
	}
	for _, o := range c.operations {
		exists := slices.ContainsFunc(known, func(e config.Entry) bool { return e.Key.Name == o.name })
		switch {
		case o.op != kmsg.IncrementalAlterConfigOpSet && o.op != kmsg.IncrementalAlterConfigOpDelete:
			return kafka.ErrInvalidRequest.With("a log level can only be set or deleted")
		case !exists:
			return kafka.ErrInvalidConfig.With("logger %s does not exist", o.name)
		case o.op == kmsg.IncrementalAlterConfigOpDelete && o.name == loglevel.Root:
			return kafka.ErrInvalidRequest.With("the level of the logger %s cannot be deleted", loglevel.Root)
		case o.op == kmsg.IncrementalAlterConfigOpSet:
			if _, ok := loglevel.Parse(*o.value); !ok {
				return kafka.ErrInvalidConfig.With("%s=%s: the levels are %s", o.name, *o.value, loglevel.Names())
			}
		}
	}
	if c.validateOnly {
		return nil
	}
	levels := loglevel.Of(c.h.Logger)
	for _, o := range c.operations {
		if o.op == kmsg.IncrementalAlterConfigOpDelete {
			levels.Reset(o.name)
			continue
		}
		level, _ := loglevel.Parse(*o.value)
		levels.Set(o.name, level)
	}
	c.h.Logger.Warn("log levels changed", "cause", c.reason)
	return nil
}
