package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
)

// probeMax is how long a node tries to reach a source. It leaves time for the response.
const probeMax = inspectMax - 2*time.Second

// probe asks a node whether it could fetch for a link. Only a node's own login is tested: a sent
// login is the same on all nodes, and is not distributed before the link exists.
type probe struct {
	Link     string   `json:"link"`
	Seeds    []string `json:"seeds"`
	Brokers  []string `json:"brokers"`
	Cluster  string   `json:"cluster"`
	OwnLogin bool     `json:"own_login"`
}

// checkNodes lets the other nodes connect, since each one fetches the partitions that it leads.
func (c *inspection) checkNodes(ctx context.Context) (found findings) {
	p := &probe{c.link.Name, c.link.Bootstrap, c.catalog.Addresses, c.catalog.ClusterID, c.source.link.Login == OwnLogin(c.link.Name)}
	var mu sync.Mutex
	var asked sync.WaitGroup
	for b := range c.o.Store.Image().Brokers() {
		if b.ID == c.o.NodeID {
			continue
		}
		asked.Go(func() {
			v, err := &survey{}, errors.New("it does not run")
			if !b.Fenced {
				v, err = surveyRPC.Call(ctx, c.o.Peers, b.ID, &surveyRequest{Probe: p})
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				found.add(Warning, "nodes", "cannot tell whether node %d can connect to the source: %v", b.ID, err)
			} else if v.Unfit != "" {
				found.add(Blocker, "nodes", "node %d cannot connect to the source: %s", b.ID, v.Unfit)
			}
		})
	}
	asked.Wait()
	return found
}

// probe returns why this node could not fetch.
func (s *Service) probe(ctx context.Context, p *probe) error {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	l := &metadata.Link{Name: p.Link, Bootstrap: p.Seeds, ClusterID: p.Cluster, Topics: []string{"*"}, Login: OwnLogin(p.Link)}
	if err := decide.CheckLink(l); err != nil { // the name becomes a path
		return err
	}
	addresses := slices.Concat(p.Seeds, p.Brokers)
	errs := make([]error, len(addresses))
	var login error
	var tried sync.WaitGroup
	for i, address := range addresses {
		tried.Go(func() {
			if conn, err := s.o.Dial(ctx, "tcp", address); err != nil {
				errs[i] = fmt.Errorf("reach %s: %w", address, err)
			} else {
				_ = conn.Close() // nothing was written
			}
		})
	}
	if p.OwnLogin {
		var source *Source
		if source, login = s.Connect(ctx, l); login == nil {
			_, login = source.Catalog(ctx, nil)
			source.Close()
		}
	}
	tried.Wait()
	if slices.Contains(errs[:len(p.Seeds)], nil) { // one is enough
		errs = errs[len(p.Seeds):]
	}
	return cmp.Or(cmp.Or(errs...), login)
}
