package target

import (
	"context"
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/login"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/link/source"
)

// Logins keeps the logins of links: client properties, each in a file of Options.Dir. There are two
// kinds:
//
//   - A sent login came with the request that created or changed the link. It has a random name,
//     never changes, and nodes get it from each other. It must be complete in itself.
//   - An operator has put a node's own login there, under the name of the link. Only such a login
//     may name files or use the machine's AWS credentials. It is never sent to another node.
//
// Both contain bootstrap.servers, which must include the link's addresses.
type Logins struct {
	*Options
	tokens *login.Tokens
	// changing is read-locked from the time a login is saved until the link refers to it.
	changing contain.RWMutex
}

const (
	sentSuffix = ".login"
	// sweepPause is the pause after the removal of unused login files has failed.
	sweepPause = 10 * time.Second
)

// file returns the path of a login. The name comes from the metadata.
func (g *Logins) file(name string) string { return path.Join(g.Dir, path.Base(name)) }

// read returns this node's login for a link.
func (g *Logins) read(l *metadata.Link) (p login.Properties, err error) {
	if l.Login == "" {
		return nil, nil
	}
	text, err := vfs.ReadFile(g.FS, g.file(l.Login))
	switch {
	case err != nil:
		return nil, err
	case l.Login != source.OwnLogin(l.Name):
		if json.Unmarshal(text, &p) != nil { // the error may quote a password
			return nil, fmt.Errorf("%s is damaged: %w", g.file(l.Login), fs.ErrNotExist)
		}
	default:
		if p, err = login.Read(text); err == nil {
			err = p.CheckProtocol()
		}
		if err == nil {
			p, err = login.Inline(p, g.readFile)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", g.file(l.Login), err)
		}
	}
	allowed := config.SplitBootstrap(p[login.BootstrapKey])
	if i := slices.IndexFunc(l.Bootstrap, func(address string) bool { return !slices.Contains(allowed, address) }); i >= 0 {
		if l.Login != source.OwnLogin(l.Name) {
			return nil, fmt.Errorf("the login is not for %s, but only for the addresses with which it was given; give --source-config again", l.Bootstrap[i])
		}
		return nil, fmt.Errorf("the login is not for %s: %s in %s lacks that address", l.Bootstrap[i], login.BootstrapKey, g.file(l.Login))
	}
	return p, nil
}

func (g *Logins) readFile(name string) ([]byte, error) { return vfs.ReadFile(g.FS, name) }

// Current reports whether a node's own login, and the certificates that it names, are unchanged.
func (g *Logins) Current(l *metadata.Link, used login.Properties) bool {
	if l.Login != source.OwnLogin(l.Name) {
		return true
	}
	p, err := g.read(l)
	return err == nil && maps.Equal(p, used)
}

// load is like read, but asks the other nodes for a login that came with a request (see Logins),
// and that this node lacks.
func (g *Logins) load(ctx context.Context, l *metadata.Link) (login.Properties, error) {
	p, err := g.read(l)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return p, err
	case l.Login == source.OwnLogin(l.Name):
		return nil, fmt.Errorf("node %d lacks the login of link %s, which each node needs in %s: %w", g.NodeID, l.Name, g.file(l.Login), err)
	}
	for b := range g.Store.Image().Brokers() {
		if b.ID == g.NodeID || b.Fenced || g.Peers == nil {
			continue
		}
		if text, err := g.ask(ctx, b.ID, l.Login); err == nil {
			if err := g.write(l.Login, text); err != nil {
				return nil, err
			}
			return g.read(l)
		}
	}
	return nil, fmt.Errorf("node %d lacks the login of link %s, and no other node that runs has it; "+
		"give it again with `chronik link update %s --source-config FILE`", g.NodeID, l.Name, l.Name)
}

// Save stores a login that came with a request (sent) for the addresses of l, sets l.Login, and
// calls commit. No sweep removes the file before commit has made the link refer to it.
func (g *Logins) Save(l *metadata.Link, sent login.Properties, commit func() error) error {
	g.changing.RLock()
	defer g.changing.RUnlock()
	sent = maps.Clone(sent)
	sent[login.BootstrapKey] = strings.Join(l.Bootstrap, ",")
	text, err := json.Marshal(sent)
	if err != nil {
		return err
	}
	l.Login = strings.ToLower(rand.Text()) + sentSuffix
	if err := g.write(l.Login, text); err != nil {
		return err
	}
	return commit()
}

func (g *Logins) write(name string, text []byte) error {
	err := g.FS.MkdirAll(g.Dir)
	if err == nil {
		err = g.FS.SyncDir(path.Dir(g.Dir))
	}
	if err == nil {
		err = vfs.ReplaceFile(private{g.FS}, g.file(name), text)
	}
	if err != nil {
		return fmt.Errorf("save the login of a link: %w", err)
	}
	return nil
}

// private creates files that only the node's user can read.
type private struct{ vfs.FS }

func (p private) Create(name string) (vfs.File, error) {
	f, err := p.FS.Create(name)
	if err != nil || f.OSFile() == nil {
		return f, err
	}
	if err := f.OSFile().Chmod(0o600); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Sweep removes the logins that came with requests and that no link refers to, at the start and
// after each change.
func (g *Logins) Sweep(ctx context.Context, changed <-chan struct{}) {
	for {
		if err := g.removeUnused(ctx); err != nil {
			pace.SleepOrWake(ctx, g.Clock, sweepPause, changed)
		} else {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func (g *Logins) fileNames() ([]string, error) {
	g.changing.Lock()
	defer g.changing.Unlock()
	return g.FS.ReadDir(g.Dir)
}

func (g *Logins) removeUnused(ctx context.Context) error {
	names, err := g.fileNames()
	names = slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasSuffix(strings.TrimSuffix(name, vfs.TempSuffix), sentSuffix)
	})
	if len(names) == 0 {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	if err := g.Store.Barrier(ctx); err != nil {
		return err
	}
	for _, name := range names {
		if !g.used(strings.TrimSuffix(name, vfs.TempSuffix)) {
			err = errors.Join(err, g.FS.Remove(g.file(name)))
		}
	}
	return err
}

func (g *Logins) used(name string) bool {
	for l := range g.Store.Image().Links() {
		if l.Login == name {
			return true
		}
	}
	return false
}

// loginRequest asks another node for a login. It has a one-time public key, so that the response
// cannot be read on a network without TLS.
type loginRequest struct {
	Login string `json:"login"`
	Key   []byte `json:"key"`
}

var loginRPC = peer.RPC[*loginRequest, []byte]{Method: peer.LinkLogin, Request: peer.JSON[loginRequest](), Response: peer.Raw}

func (g *Logins) ask(ctx context.Context, node kafka.BrokerID, name string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, NodeMax)
	defer cancel()
	key, err := hpke.DHKEM(ecdh.X25519()).GenerateKey()
	if err != nil {
		return nil, err
	}
	sealed, err := loginRPC.Call(ctx, g.Peers, node, &loginRequest{name, key.PublicKey().Bytes()})
	if err != nil {
		return nil, err
	}
	return hpke.Open(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(name), sealed)
}

func (g *Logins) serve(ctx context.Context, _ peer.Identity, r *loginRequest) ([]byte, error) {
	if !g.used(r.Login) { // the caller may have applied the change of the link first
		if err := g.Store.Barrier(ctx); err != nil {
			return nil, err
		}
	}
	if !strings.HasSuffix(r.Login, sentSuffix) || !g.used(r.Login) {
		return nil, kafka.ErrResourceNotFound.With("no link has the login %q", r.Login)
	}
	text, err := g.readFile(g.file(r.Login))
	if err != nil || !json.Valid(text) {
		return nil, kafka.ErrResourceNotFound.With("node %d lacks the login %q", g.NodeID, r.Login)
	}
	key, err := hpke.DHKEM(ecdh.X25519()).NewPublicKey(r.Key)
	if err != nil {
		return nil, err
	}
	return hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(r.Login), text)
}
