package link

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/login"
)

// mskAddress matches the brokers of Amazon MSK, also the serverless and the public ones.
const mskAddress = `(?i)\.kafka(-serverless)?\.[a-z0-9-]+\.amazonaws\.com(\.cn)?:\d+$`

// usesIAM reports whether the source's clients may log in with AWS IAM, to which ACLs do not apply.
// An MSK cluster can offer that even if the link uses another kind of login.
func (s *Source) usesIAM() bool {
	return s.logsInWithIAM() || slices.ContainsFunc(s.link.Bootstrap, regexp.MustCompile(mskAddress).MatchString)
}

func (s *Source) logsInWithIAM() bool {
	settings, err := login.Parse(s.properties)
	return err == nil && strings.EqualFold(settings.Mechanism, login.MSKIAM)
}

// principal returns the login's principal as ACLs name it; "" if only the source knows it.
func (s *Source) principal() string {
	switch settings, err := login.Parse(s.properties); {
	case err != nil || settings.Delegated:
	case settings.WithSASL && settings.User != "":
		return "User:" + settings.User
	case !settings.WithSASL && settings.Cert == "" && settings.CertFile == "":
		return "User:ANONYMOUS"
	}
	return ""
}

// permissions is a set of operations, as Kafka's responses encode it.
type permissions int32

func (p permissions) has(o acl.Operation) bool { return p&(1<<o) != 0 }

// permissions returns the login's permissions on the topics, or with nil on all. It omits topics
// for which the source does not report them, as before Kafka 2.3.
func (s *Source) permissions(ctx context.Context, topics []string) (map[string]permissions, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation, req.IncludeTopicAuthorizedOperations = false, true
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	may := map[string]permissions{}
	for _, t := range resp.Topics {
		if t.Topic != nil && t.ErrorCode == 0 && t.AuthorizedOperations > 0 {
			may[*t.Topic] = permissions(t.AuthorizedOperations)
		}
	}
	return may, nil
}

// needsNoACLs reports whether the login is known to get its permissions elsewhere, as a super user
// does. The evidence is a topic with ACLs, on which the login has a permission that none grants.
func (s *Source) needsNoACLs(ctx context.Context, rules []acl.Rule) (bool, error) {
	if s.logsInWithIAM() {
		return true, nil
	}
	all, err := s.permissions(ctx, nil)
	principal := s.principal()
	for topic, may := range all {
		covered, _ := coverage(rules, topic)
		for _, o := range []acl.Operation{acl.Read, acl.Delete} {
			if covered && may.has(o) && !grants(rules, topic, principal, o) {
				return true, nil
			}
		}
	}
	return false, err
}

// grants reports whether an ACL allows a principal an operation on a topic. An empty principal
// matches any.
func grants(rules []acl.Rule, topic, principal string, o acl.Operation) bool {
	return slices.ContainsFunc(rules, func(r acl.Rule) bool {
		return appliesTo(r, topic) && r.Permission == acl.Allow && (r.Operation == o || r.Operation == acl.All) &&
			(r.Principal == acl.AnyPrincipal || r.Principal == principal || principal == "")
	})
}

// rulesBarWrites reports whether the ACLs would keep a login from writing a topic, even without the
// fence. That is certain only if they are also what lets it read, because a source can have roles
// too. An empty principal matches any.
func rulesBarWrites(rules []acl.Rule, topic, principal string) bool {
	for _, r := range rules {
		own := (r.Principal == acl.AnyPrincipal || r.Principal == principal) && r.Host == acl.Any
		if appliesTo(r, topic) && r.Permission == acl.Deny && own && (r.Operation == acl.Write || r.Operation == acl.All) && !isFence(r) {
			return true
		}
	}
	return grants(rules, topic, principal, acl.Read) && !grants(rules, topic, principal, acl.Write)
}
