package kafkaapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/loglevel"
	"chronik/internal/cluster/metadata"
)

// alterConfigs (key 33) replaces the values of a resource; but see keepsOmitted.
//
//	2   flexible
func (h *Handlers) alterConfigs(ctx context.Context, r *Request, req *kmsg.AlterConfigsRequest, resp *kmsg.AlterConfigsResponse) {
	changes := make([]configChange, len(req.Resources))
	for i := range req.Resources {
		t := &req.Resources[i]
		changes[i] = configChange{key: resourceKey{t.ResourceType, t.ResourceName}, replace: true}
		for _, c := range t.Configs {
			changes[i].operations = append(changes[i].operations, configOperation{c.Name, kmsg.IncrementalAlterConfigOpSet, c.Value})
		}
	}
	for i, err := range h.changeConfigs(ctx, r, changes, req.ValidateOnly, "AlterConfigs") {
		resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{
			ResourceType: changes[i].key.kind, ResourceName: changes[i].key.name, ErrorCode: kafka.CodeOf(err),
			ErrorMessage: configMessage(err, changes[i].operations)})
	}
}

// incrementalAlterConfigs (key 44, KIP-339) sets, deletes, appends to or subtracts from single
// values.
//
//	1   flexible
func (h *Handlers) incrementalAlterConfigs(ctx context.Context, r *Request,
	req *kmsg.IncrementalAlterConfigsRequest, resp *kmsg.IncrementalAlterConfigsResponse) {
	changes := make([]configChange, len(req.Resources))
	for i := range req.Resources {
		t := &req.Resources[i]
		changes[i] = configChange{key: resourceKey{t.ResourceType, t.ResourceName}}
		for _, c := range t.Configs {
			changes[i].operations = append(changes[i].operations, configOperation{c.Name, c.Op, c.Value})
		}
	}
	for i, err := range h.changeConfigs(ctx, r, changes, req.ValidateOnly, "IncrementalAlterConfigs") {
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
			ResourceType: changes[i].key.kind, ResourceName: changes[i].key.name, ErrorCode: kafka.CodeOf(err),
			ErrorMessage: configMessage(err, changes[i].operations)})
	}
}

// alterConfigsMillis bounds a request that changes configurations, which has no timeout of its own.
const alterConfigsMillis = 30_000

// changeConfigs runs the changes and returns their errors. Consecutive changes that are independent
// run together, so that they share commits of the metadata. The others run in order.
func (h *Handlers) changeConfigs(ctx context.Context, r *Request, changes []configChange, validateOnly bool, api string) []error {
	ctx, cancel := h.within(ctx, alterConfigsMillis)
	defer cancel()
	count := map[resourceKey]int{}
	for i := range changes {
		count[changes[i].key]++
	}
	errs := make([]error, len(changes))
	var barrier barrierOnce
	var together []int
	for i := range changes {
		c := &changes[i]
		c.h, c.access, c.validateOnly, c.reason = h, &r.access, validateOnly, reason(r, api)
		c.barrier, c.clientID = &barrier, r.ClientID
		if !c.independent() || len(together) == configsAtOnce {
			runTogether(ctx, changes, together, errs)
			together = nil
		}
		if c.key.kind == RoleResource {
			errs[i] = c.changeRole(ctx)
			continue
		}
		if c.changesSuperUsers() || c.changesAddresses() {
			c.principal, errs[i] = r.access.principal, r.access.checkCluster(acl.Alter) // needs the same permission as changing ACLs or passwords
		}
		if errs[i] == nil {
			errs[i] = r.access.checkConfig(acl.AlterConfigs, c.key.kind, c.key.name)
		}
		switch duplicate := count[c.key] > 1; {
		case errs[i] != nil:
		case c.independent() && c.checkRequest(duplicate) == nil:
			together = append(together, i)
		default:
			errs[i] = c.run(ctx, duplicate)
		}
	}
	runTogether(ctx, changes, together, errs)
	return errs
}

// configsAtOnce limits the changes of one request that wait for the controller.
const configsAtOnce = 256

// independent reports whether a change only stores the values of a topic or a group. No such change
// depends on another of its kind, but a group's dead-letter topic may be changed just before.
func (c *configChange) independent() bool {
	if c.key.kind == kmsg.ConfigResourceTypeGroupConfig {
		return !c.changes(config.DeadLetterTopicKey)
	}
	return c.key.kind == kmsg.ConfigResourceTypeTopic && !c.flushes()
}

// runTogether runs the independent changes at the given indexes, and stores their errors in errs.
// It validates all before it sends the first: commands share a commit only if they arrive together.
func runTogether(ctx context.Context, changes []configChange, at []int, errs []error) {
	commands := make([]metadata.SetConfig, len(at))
	for n, i := range at {
		changes[i].refresh(ctx)
		commands[n], errs[i] = changes[i].command()
	}
	var sent contain.Group
	for n, i := range at {
		if c := &changes[i]; errs[i] == nil {
			sent.Go(func() { errs[i] = c.h.Store.SetConfig(ctx, commands[n], c.validateOnly) })
		}
	}
	sent.Wait()
	for _, i := range at {
		errs[i] = changes[i].finish(ctx, errs[i])
	}
}

// difference returns the changes that turn current into next; nil deletes a key.
func difference(current, next map[string]string) map[string]*string {
	values := map[string]*string{}
	for name, value := range next {
		if old, ok := current[name]; !ok || old != value {
			values[name] = &value
		}
	}
	for name := range current {
		if _, ok := next[name]; !ok {
			values[name] = nil
		}
	}
	return values
}

// applyConfig returns once the configuration in the metadata is in effect on this node.
func (h *Handlers) applyConfig(ctx context.Context) error {
	if err := h.RefreshConfig(); err != nil {
		return err
	}
	return h.waitApplied(ctx)
}

// RefreshConfig applies the broker configuration of the current metadata.
func (h *Handlers) RefreshConfig() error {
	img := h.Store.Image()
	now, err := h.Static.WithDynamic(img.Config(metadata.Resource{Type: metadata.BrokerResource}), img.Config(h.thisBroker()))
	if err != nil {
		return err
	}
	h.Config.Advance(int64(img.Offset()), now)
	return nil
}

// alterList applies an APPEND or SUBTRACT operation to a list value; APPEND adds no duplicates. A
// list that is not set starts as the key's default.
func alterList(k *config.Key, current map[string]string, o configOperation) string {
	value, ok := current[o.name]
	if !ok && k != nil {
		value = k.Default
	}
	split, separator := config.SplitList, ","
	if o.name == metadata.SuperUsersKey {
		split, separator = acl.Principals, ";"
	}
	elements := split(value)
	for _, e := range split(*o.value) {
		i := slices.Index(elements, e)
		switch {
		case o.op == kmsg.IncrementalAlterConfigOpAppend && i < 0:
			elements = append(elements, e)
		case o.op == kmsg.IncrementalAlterConfigOpSubtract && i >= 0:
			elements = slices.Delete(elements, i, i+1)
		}
	}
	return strings.Join(elements, separator)
}

// changesAddresses reports whether the request names the advertised addresses of a broker. Whoever
// sets them decides where clients send their records and passwords.
func (c *configChange) changesAddresses() bool {
	return c.key.kind == kmsg.ConfigResourceTypeBroker && c.changes(config.AdvertisedKey)
}

// checkAdvertised returns an error unless the value fits the listeners of the named broker.
func checkAdvertised(img *metadata.Image, broker, value string) error {
	id, _ := strconv.ParseInt(broker, 10, 32) // checked by checkResource
	b := img.Broker(kafka.BrokerID(id))
	if b == nil || len(b.Endpoints) == 0 {
		return fmt.Errorf("broker %s has not registered its listeners yet", broker)
	}
	if name := metadata.BrokerConfig(b.ID).Name; name != broker { // refuse a spelling such as 01: no node would read its settings
		return fmt.Errorf("name the broker %s, not %s", name, broker)
	}
	listeners := lists.Map(b.Endpoints, func(e metadata.Endpoint) string { return e.Listener })
	return config.CheckAdvertised(value, listeners)
}

// withAdvertisedSource reports advertised.listeners as a dynamic broker setting if it was set
// through the API.
func (h *Handlers) withAdvertisedSource(img *metadata.Image, entries []config.Entry) []config.Entry {
	value, set := img.Config(h.thisBroker())[config.AdvertisedKey]
	for i := range entries {
		if e := &entries[i]; set && e.Key.Name == config.AdvertisedKey {
			e.Source, e.Synonyms = config.FromBroker, []config.Synonym{{Name: e.Key.Name, Value: value, Source: config.FromBroker}}
		}
	}
	return entries
}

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
