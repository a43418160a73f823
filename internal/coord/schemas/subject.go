package schemas

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/acl"
)

// A subject outside the default context has the form ":.context:name". Without a name it stands for
// the context, whose configuration and mode hold for its subjects; "" is the default context.
const (
	// DefaultContext is the context of subjects without a prefix.
	DefaultContext = "."
	// AllContexts is the prefix that matches the subjects of all contexts.
	AllContexts = ":*:"
	// everywhere is the scope whose configuration and mode apply to contexts without their own.
	everywhere = ":.__GLOBAL:"

	subjectMax = 1024 // bytes
)

// Split returns the context of a subject and its name there.
func Split(subject string) (context, name string) {
	if !strings.HasPrefix(subject, ":.") {
		return DefaultContext, subject
	}
	context, name, _ = strings.Cut(subject[1:], ":")
	return context, name
}

// Qualify returns the canonical name of a subject. A subject without a context gets the given one.
func Qualify(context, subject string) string {
	if strings.HasPrefix(subject, ":.") {
		context, subject = Split(subject)
	}
	if context == DefaultContext && !strings.HasPrefix(subject, ":.") {
		return subject
	}
	return ":" + context + ":" + subject
}

func contextOf(subject string) string {
	context, _ := Split(subject)
	return context
}

// ResourceOf returns the resource whose ACLs apply to a subject or a context. Kafka has no resource
// type for them: T-key and T-value count as the topic T, other subjects as topics of their own
// name, and contexts as the cluster.
func ResourceOf(scope string) (acl.Resource, string) {
	if _, name := Split(scope); name == "" {
		return acl.Cluster, acl.ClusterName
	}
	if topic, ok := strings.CutSuffix(scope, "-value"); ok && topic != "" {
		return acl.Topic, topic
	}
	if topic, ok := strings.CutSuffix(scope, "-key"); ok && topic != "" {
		return acl.Topic, topic
	}
	return acl.Topic, scope
}

// within reports whether a subject is scope, or is in the context that scope stands for.
func within(subject, scope string) bool {
	context, name := Split(scope)
	return subject == scope || scope == everywhere || name == "" && contextOf(subject) == context
}

// hasPrefix reports whether a subject matches the prefix filter of a list request. A prefix without
// a context matches only the default context.
func hasPrefix(subject, prefix string) bool {
	context, name := Split(subject)
	if rest, all := strings.CutPrefix(prefix, AllContexts); all {
		return strings.HasPrefix(name, rest)
	}
	wanted, rest := Split(prefix)
	return context == wanted && strings.HasPrefix(name, rest)
}

// checkScope checks the name of a subject or of a context.
func checkScope(scope string) error {
	switch _, name := Split(scope); {
	case len(scope) > subjectMax:
		return InvalidSubject.With("The subject has %d bytes; the limit is %d.", len(scope), subjectMax)
	case !utf8.ValidString(scope) || strings.ContainsFunc(scope, unicode.IsControl):
		return InvalidSubject.With("The subject %q has a control character, or is not UTF-8.", scope)
	case name == "__GLOBAL" || name == "__EMPTY" || name == "*" || strings.HasPrefix(name, AllContexts):
		return InvalidSubject.With("The subject '%s' is reserved; choose another name.", scope)
	}
	return nil
}

// checkSubject checks the name of a subject that gets a version.
func checkSubject(subject string) error {
	if _, name := Split(subject); name == "" || strings.HasPrefix(subject, everywhere) {
		return InvalidSubject.With("'%s' cannot have versions: name a subject, such as orders-value.", subject)
	}
	return checkScope(subject)
}
