package auth

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/lists"
)

// FromCertificate returns the principal of a client with a verified certificate. As in Kafka, all
// certificates without a subject (RFC 5280, 4.1.2.6) are "User:", unless a principal mapping rule
// matches.
func FromCertificate(c *x509.Certificate, rules config.PrincipalRules) (string, error) {
	full, err := distinguishedName(c.RawSubject)
	if err != nil {
		return "", err
	}
	user, ok := rules.Name(full)
	if !ok {
		return "", fmt.Errorf("no rule of ssl.principal.mapping.rules matches the name %q", full)
	}
	if !printable(user) && (user != "" || full != "") {
		return "", fmt.Errorf("the name %q in the certificate cannot be a principal", full)
	}
	return Principal(user), nil
}

// attribute is a part of a name, such as CN=alice.
type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// attributesSET is a set of attributes. Package asn1 parses a type as a SET if its name ends in
// SET.
type attributesSET []attribute

// keywords are the attributes that Java writes by name (RFC 2253). Kafka's ACLs contain principals
// in that form.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O", "2.5.4.11": "OU",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// distinguishedName formats a subject as Java's X500Principal.getName does.
func distinguishedName(subject []byte) (string, error) {
	var sequence []attributesSET
	if rest, err := asn1.Unmarshal(subject, &sequence); err != nil || len(rest) > 0 {
		return "", fmt.Errorf("the certificate's subject is invalid: %v", err)
	}
	slices.Reverse(sequence)
	var names []string
	for _, set := range sequence {
		parts := lists.Map(set, attribute.format)
		names = append(names, strings.Join(parts, "+"))
	}
	return strings.Join(names, ","), nil
}

func (a attribute) format() string {
	name, known := keywords[a.Type.String()]
	if !known {
		return a.Type.String() + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}
	var text string
	if _, err := asn1.Unmarshal(a.Value.FullBytes, &text); err != nil {
		return name + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}
	var b strings.Builder
	for i, r := range text {
		edge := i == 0 || i == len(text)-1
		if strings.ContainsRune(`,=+<>#;"\`, r) || r == ' ' && edge {
			b.WriteByte('\\')
		}
		b.WriteRune(r)
	}
	return name + "=" + b.String()
}
