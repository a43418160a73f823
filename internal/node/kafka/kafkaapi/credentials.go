package kafkaapi

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
)

// describeUserScramCredentials (key 50, KIP-554) returns mechanisms and iterations, never keys.
// Null or no users means all.
func (h *Handlers) describeUserScramCredentials(ctx context.Context, r *Request,
	req *kmsg.DescribeUserSCRAMCredentialsRequest, resp *kmsg.DescribeUserSCRAMCredentialsResponse) {
	err := r.access.checkCluster(acl.Describe)
	if err == nil {
		err = h.barrier(ctx) // a user that another node accepted must be in the response
	}
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	var names []string // in the order of the answer
	count := map[string]int{}
	for _, u := range req.Users {
		if count[u.Name]++; count[u.Name] == 1 {
			names = append(names, u.Name)
		}
	}
	credentials := map[string][]CredentialInfo{}
	img := h.Store.Image()
	for user, c := range img.ScramCredentials() {
		if len(req.Users) == 0 && credentials[user.Name] == nil {
			names = append(names, user.Name)
		}
		info := CredentialInfo{Mechanism: metadata.ScramNumber(user.Mechanism), Iterations: c.Iterations}
		if img.HasOldPassword(user) {
			info.UnknownTags.Set(oldPasswordTag, []byte{})
		}
		credentials[user.Name] = append(credentials[user.Name], info)
	}
	withTokens := usersWithTokens(img, wall.Now(h.Clock))
	for _, name := range names {
		row := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: name, CredentialInfos: credentials[name]}
		var err error
		switch {
		case count[name] > 1:
			err = kafka.ErrDuplicateResource.With("Cannot describe SCRAM credentials for the same user twice in a single request: %s", name)
		case len(row.CredentialInfos) == 0:
			err = kafka.ErrResourceNotFound.With("Attempt to describe a user credential that does not exist: %s", name)
		}
		if err != nil {
			row.CredentialInfos, row.ErrorCode, row.ErrorMessage = nil, kafka.CodeOf(err), kafka.Message(err)
		} else if withTokens[name] {
			row.UnknownTags.Set(hasTokensTag, []byte{})
		}
		resp.Results = append(resp.Results, row)
	}
}

// usersWithTokens returns the users who own or have created a valid delegation token.
func usersWithTokens(img *metadata.Image, now time.Time) map[string]bool {
	users := map[string]bool{}
	for _, t := range img.Tokens() {
		if !t.Expired(now) {
			users[t.Owner], users[t.Requester] = true, true
		}
	}
	return users
}

// hasTokensTag is the tagged field that [HasTokens] reads. It is chronik's own, and has no content.
const hasTokensTag = 10_000

// HasTokens reports whether the user in a response owns or has created a valid delegation token.
func HasTokens(user kmsg.DescribeUserSCRAMCredentialsResponseResult) (has bool) {
	_, has = tagged(&user.UnknownTags, hasTokensTag)
	return has
}

// CredentialInfo describes a user's credential for one mechanism.
type CredentialInfo = kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo

// oldPasswordTag is the tagged field that [HasOldPassword] reads. It is chronik's own, and has no
// content.
const oldPasswordTag = 10_000

// HasOldPassword is like [metadata.Image.HasOldPassword], for a credential in a response.
func HasOldPassword(info CredentialInfo) (old bool) {
	_, old = tagged(&info.UnknownTags, oldPasswordTag)
	return old
}

// endConnectionsTag is the tagged field of AlterUserScramCredentials that [EndConnections] sets. It
// is chronik's own, and has no content.
const endConnectionsTag = 10_000

// EndConnections makes a request replace all credentials of its users at once, which ends their
// connections. Such a request can set both mechanisms of a user; a broker that does not know the
// field refuses the request with DUPLICATE_RESOURCE.
func EndConnections(req *kmsg.AlterUserSCRAMCredentialsRequest) {
	req.UnknownTags.Set(endConnectionsTag, []byte{})
}

func endsConnections(req *kmsg.AlterUserSCRAMCredentialsRequest) (ends bool) {
	_, ends = tagged(&req.UnknownTags, endConnectionsTag)
	return ends
}

// alterUserScramCredentials (key 51, KIP-554). Clients send the salted password, from which this
// node derives the keys to store.
func (h *Handlers) alterUserScramCredentials(ctx context.Context, r *Request,
	req *kmsg.AlterUserSCRAMCredentialsRequest, resp *kmsg.AlterUserSCRAMCredentialsResponse) {
	change := h.Store.ChangeScramCredentials
	if content, ok := tagged(&req.UnknownTags, checkTag); ok {
		change, req = h.checkCredentials, kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		if err := req.ReadFrom(content); err != nil {
			resp.Results = []kmsg.AlterUserSCRAMCredentialsResponseResult{{ErrorCode: kafka.ErrInvalidRequest.Code, ErrorMessage: kafka.Message(invalid(err))}}
			return
		}
	}
	cmd := metadata.ChangeScramCredentials{Reason: reason(r, "AlterUserScramCredentials"), EndConnections: endsConnections(req)}
	for _, d := range req.Deletions {
		cmd.Changes = append(cmd.Changes, metadata.ScramChange{User: metadata.ScramUser{Name: d.Name, Mechanism: metadata.ScramMechanism(d.Mechanism)}})
	}
	for _, u := range req.Upsertions {
		user := metadata.ScramUser{Name: u.Name, Mechanism: metadata.ScramMechanism(u.Mechanism)}
		credential := metadata.NewScramCredential(user.Mechanism, u.Salt, u.SaltedPassword, u.Iterations)
		if u.Iterations <= 0 {
			credential.Iterations = -1 // 0 would delete the credential
		}
		cmd.Changes = append(cmd.Changes, metadata.ScramChange{User: user, Credential: credential})
	}
	errs := h.changeCredentials(ctx, r, &cmd, change)
	for i, c := range cmd.Changes {
		resp.Results = append(resp.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{User: c.User.Name,
			ErrorCode: kafka.CodeOf(errs[i]), ErrorMessage: kafka.Message(errs[i])})
	}
}

// changeCredentials removes repeated users from the command, and returns an error for each
// remaining change. A user that the request names more than once is not changed.
func (h *Handlers) changeCredentials(ctx context.Context, r *Request, cmd *metadata.ChangeScramCredentials,
	change func(context.Context, metadata.ChangeScramCredentials) ([]error, error)) []error {
	key := func(c metadata.ScramChange) metadata.ScramUser {
		if cmd.EndConnections {
			return c.User
		}
		return metadata.ScramUser{Name: c.User.Name}
	}
	count := map[metadata.ScramUser]int{}
	for _, c := range cmd.Changes {
		count[key(c)]++
	}
	all := cmd.Changes
	cmd.Changes = nil
	var errs []error
	var valid []metadata.ScramChange
	var at []int // position in errs of each valid change
	refused := r.access.checkCluster(acl.Alter)
	for _, c := range all {
		n := count[key(c)]
		if n == 0 {
			continue // this user already has an error
		}
		err := refused
		if err == nil && n > 1 {
			err = kafka.ErrDuplicateResource.With("A user credential cannot be altered twice in the same request")
		}
		if err == nil {
			valid, at = append(valid, c), append(at, len(errs))
		}
		count[key(c)] = 0
		cmd.Changes, errs = append(cmd.Changes, c), append(errs, err)
	}
	if len(valid) == 0 {
		return errs
	}
	ctx, cancel := h.within(ctx, alterConfigsMillis)
	defer cancel()
	results, err := change(ctx, metadata.ChangeScramCredentials{Changes: valid, EndConnections: cmd.EndConnections, Reason: cmd.Reason})
	err = h.clientError("change credentials", err)
	for i, position := range at {
		if errs[position] = err; err == nil {
			errs[position] = results[i]
		}
	}
	return errs
}

// saslHandshake (key 17) returns no mechanisms. Clients show the empty list with the error.
func (h *Handlers) saslHandshake(_ context.Context, _ *Request, _ *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.ErrorCode = kafka.ErrIllegalSASLState.Code
}

var errNoAuthentication = kafka.ErrIllegalSASLState.With("this listener has no SASL: connect without it, or to a sasl:// listener")

func (h *Handlers) saslAuthenticate(_ context.Context, _ *Request, _ *kmsg.SASLAuthenticateRequest, resp *kmsg.SASLAuthenticateResponse) {
	resp.ErrorCode, resp.ErrorMessage = errNoAuthentication.Code, kafka.Message(errNoAuthentication)
}
