package link

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/login"
)

// mskAddress matches the brokers of Amazon MSK, also the serverless and the public ones.
const mskAddress = `(?i)\.kafka(-serverless)?\.[a-z0-9-]+\.amazonaws\.com(\.cn)?:\d+$`

// usesIAM reports whether the source's clients may log in with AWS IAM, to which ACLs do not apply.
// An MSK cluster can offer that even if the link uses another kind of login.
func (s *Source) usesIAM() bool {
	settings, err := login.Parse(s.properties)
	return err == nil && strings.EqualFold(settings.Mechanism, login.MSKIAM) ||
		slices.ContainsFunc(s.link.Bootstrap, regexp.MustCompile(mskAddress).MatchString)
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

// mayWrite reports for each topic whether the login has WRITE now. Topics for which the source does
// not report that, as before Kafka 2.3, are omitted.
func (s *Source) mayWrite(ctx context.Context, topics []string) (map[string]bool, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation, req.IncludeTopicAuthorizedOperations = false, true
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	may := map[string]bool{}
	for _, t := range resp.Topics {
		if t.Topic != nil && t.ErrorCode == 0 && t.AuthorizedOperations > 0 {
			may[*t.Topic] = t.AuthorizedOperations&(1<<kmsg.ACLOperationWrite) != 0
		}
	}
	return may, nil
}

// rulesBarWrites reports whether the ACLs would keep a login from writing a topic, even without the
// fence. That is certain only if they are also what lets it read, because a source can have roles
// too. An empty principal matches any.
func rulesBarWrites(rules []kmsg.DescribeACLsResponseResource, topic, principal string) bool {
	var reads, writes, denied bool
	for _, r := range rules {
		for _, a := range r.ACLs {
			own := a.Principal == everyone || a.Principal == principal
			allows := func(o kmsg.ACLOperation) bool { return a.Operation == o || a.Operation == kmsg.ACLOperationAll }
			switch {
			case !appliesTo(r, topic), isFence(a):
			case a.PermissionType == kmsg.ACLPermissionTypeDeny:
				denied = denied || own && a.Host == "*" && allows(kmsg.ACLOperationWrite)
			case own || principal == "":
				reads, writes = reads || allows(kmsg.ACLOperationRead), writes || allows(kmsg.ACLOperationWrite)
			}
		}
	}
	return denied || reads && !writes
}
