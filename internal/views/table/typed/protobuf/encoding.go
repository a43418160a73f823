package protobuf

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Encoding implements typed.Decoder.
func (d *Decoder) Encoding() string {
	var text strings.Builder
	describeFields(&text, d.message, map[protoreflect.FullName]bool{})
	return text.String()
}

func describeFields(text *strings.Builder, m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) {
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		fmt.Fprintf(text, "%d %v %t {", f.Number(), widest(f.Kind()), f.IsPacked())
		if inner := f.Message(); inner != nil && !seen[inner.FullName()] {
			describeFields(text, inner, seen)
		}
		text.WriteString("}")
	}
}

// widest returns a kind that writes each value of k as k does.
func widest(k protoreflect.Kind) protoreflect.Kind {
	switch k {
	case protoreflect.Int32Kind, protoreflect.Uint32Kind:
		return protoreflect.Int64Kind
	case protoreflect.Sint32Kind:
		return protoreflect.Sint64Kind
	}
	return k
}
