package protobuf

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Edit returns a message with the changes that a user has made to its JSON. ok is false if text is
// no edit of it: the message is invalid, or name or the member "@type" asks for another type.
//
// JSON has neither the type of a message nor its unknown fields, so encoding the text would lose
// both. Edit instead parses the JSON from before and after the edit, and copies only the fields
// that differ into the original. If the user changes customer.name, an unknown field of customer
// is in neither text, and so stays.
func (s *Schema) Edit(indexes, message, text []byte, name string) (edited []byte, ok bool, err error) {
	defer contain.Recover(&err)
	printed, err := s.AppendMessageJSON(nil, indexes, message, false)
	if errors.Is(err, schema.ErrLimit) { // encoding the text afresh would lose the unknown fields
		return nil, true, err
	}
	if err != nil || name != "" && !s.IsMessage(indexes, message, name) {
		return nil, false, nil
	}
	c, err := s.file.check(indexes, message, true)
	if err != nil {
		return nil, true, err
	}
	_, text, err = s.typed(text, string(c.root.FullName()))
	if err != nil {
		return nil, false, nil
	}
	estimate := c.size.parsedBytes(len(message))
	for _, json := range [][]byte{text, printed} {
		bytes, err := s.parsedJSONBytes(c.root, json)
		if err != nil {
			return nil, true, err
		}
		estimate = estimate.Plus(bytes)
	}
	work, err := s.memory.AdmitRange(estimate)
	if err != nil {
		return nil, true, err
	}
	refused := s.memory.Run(work, func() { edited, err = s.editJSON(c.root, message, printed, text) })
	return edited, true, cmp.Or(refused, err)
}

// editJSON applies the differences between the texts printed and edited to a message.
func (s *Schema) editJSON(d protoreflect.MessageDescriptor, message, printed, edited []byte) ([]byte, error) {
	before, after := dynamicpb.NewMessage(d), dynamicpb.NewMessage(d)
	o := protojson.UnmarshalOptions{Resolver: bytesIfForeign{s.types}, RecursionLimit: schema.ValueDepthMax}
	if err := o.Unmarshal(edited, after); err != nil {
		return nil, err
	}
	o.AllowPartial = true
	if err := o.Unmarshal(printed, before); err != nil {
		return nil, err
	}
	return s.editEncoded(message, before, after)
}

// CheckType is for the JSON of a message that was written with another schema, such as an earlier
// version. It returns an error if the text would become this schema's first message although the
// original looks like another one. The indexes cannot settle that, because messages may have moved.
func (s *Schema) CheckType(indexes, message, text []byte) (err error) {
	defer contain.Recover(&err)
	c, invalid := s.file.check(indexes, message, true)
	chosen, withoutType, err := s.typed(text, "")
	if err != nil || invalid != nil || chosen == c.root || !bytes.Equal(withoutType, text) {
		return err
	}
	return fmt.Errorf("%w: the original has another schema, and its %s would become %s; name the message, as in %q: %q",
		schema.ErrAmbiguous, c.root.FullName(), chosen.FullName(), typeKey, typePrefix+c.root.FullName())
}

var encoding = proto.MarshalOptions{Deterministic: true, AllowPartial: true}

func (s *Schema) unmarshal(data []byte, into protoreflect.Message) error {
	return proto.UnmarshalOptions{AllowPartial: true, Resolver: s.types}.Unmarshal(data, into.Interface())
}

func (s *Schema) editEncoded(original []byte, before, after protoreflect.Message) ([]byte, error) {
	if proto.Equal(before.Interface(), after.Interface()) {
		return original, nil
	}
	m := after.New()
	if err := s.unmarshal(original, m); err != nil {
		return nil, err
	}
	if err := s.editMessage(m, before, after); err != nil {
		return nil, err
	}
	return encoding.Marshal(m.Interface())
}

// editMessage applies the differences between before and after to m.
func (s *Schema) editMessage(m, before, after protoreflect.Message) (err error) {
	if m.Descriptor().FullName() == anyName {
		return s.editAny(m, before, after)
	}
	for f := range before.Range {
		if !after.Has(f) {
			m.Clear(f)
		}
	}
	for f, now := range after.Range {
		switch was := before.Get(f); {
		case before.Has(f) && was.Equal(now):
		case f.IsMap() && f.MapValue().Message() != nil:
			err = s.editMap(m.Mutable(f).Map(), was.Map(), now.Map())
		case f.IsMap() || f.Message() == nil:
			m.Set(f, now)
		case f.IsList():
			err = s.editList(m.Mutable(f).List(), was.List(), now.List())
		default:
			err = s.editMessage(m.Mutable(f).Message(), was.Message(), now.Message())
		}
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name(), err)
		}
	}
	return nil
}

func (s *Schema) editMap(m, before, after protoreflect.Map) error {
	for key := range before.Range {
		if !after.Has(key) {
			m.Clear(key)
		}
	}
	for key, now := range after.Range {
		was := now.Message().New()
		if before.Has(key) {
			was = before.Get(key).Message()
		}
		if err := s.editMessage(m.Mutable(key).Message(), was, now.Message()); err != nil {
			return err
		}
	}
	return nil
}

// editList edits a list of messages. It refuses to guess which element has become which if that
// decides where unknown fields go.
func (s *Schema) editList(m, before, after protoreflect.List) error {
	sources, taken := matchElements(before, after)
	originals := make([]protoreflect.Value, m.Len())
	dropsUnknown := false
	for i := range originals {
		originals[i] = m.Get(i)
		dropsUnknown = dropsUnknown || !taken[i] && !originals[i].Equal(before.Get(i))
	}
	m.Truncate(0)
	for i := range after.Len() {
		element, was := m.NewElement(), m.NewElement()
		if from, found := sources[i]; found {
			element, was = originals[from], before.Get(from)
		} else if dropsUnknown {
			return fmt.Errorf("%w: elements have unknown fields, so change them in one edit, and add, remove or move them in another", schema.ErrAmbiguous)
		}
		if err := s.editMessage(element.Message(), was.Message(), after.Get(i).Message()); err != nil {
			return err
		}
		m.Append(element)
	}
	return nil
}

// matchElements maps the indexes of after to those of before, and says which of those are taken.
// An element is matched if it is unchanged, or if it has kept its place in a list of equal length.
func matchElements(before, after protoreflect.List) (sources map[int]int, taken []bool) {
	sources = map[int]int{}
	taken = make([]bool, before.Len())
	match := func(i, from int) {
		sources[i] = from
		taken[from] = true
	}
	content := func(v protoreflect.Value) string {
		data, _ := encoding.Marshal(v.Message().Interface()) // parsed JSON always encodes
		return string(data)
	}
	sameLength := before.Len() == after.Len()
	free := map[string][]int{}
	for i := range before.Len() {
		if key := content(before.Get(i)); sameLength && key == content(after.Get(i)) {
			match(i, i)
		} else {
			free[key] = append(free[key], i)
		}
	}
	var changed []int
	for i := range after.Len() {
		if _, matched := sources[i]; matched {
			continue
		}
		if key := content(after.Get(i)); len(free[key]) > 0 {
			match(i, free[key][0])
			free[key] = free[key][1:]
		} else {
			changed = append(changed, i)
		}
	}
	for _, i := range changed {
		if sameLength && !taken[i] {
			match(i, i)
		}
	}
	return sources, taken
}

// editAny edits the message that an Any holds as bytes.
func (s *Schema) editAny(m, before, after protoreflect.Message) error {
	url, content := m.Descriptor().Fields().ByNumber(1), m.Descriptor().Fields().ByNumber(2)
	if !before.Get(url).Equal(after.Get(url)) {
		m.Set(url, after.Get(url))
		m.Clear(content)
		before = after.New()
	}
	kind, err := s.types.FindMessageByURL(after.Get(url).String())
	if err != nil { // see bytesIfForeign
		var wrapper wrapperspb.BytesValue
		err := proto.Unmarshal(after.Get(content).Bytes(), &wrapper)
		m.Set(content, protoreflect.ValueOfBytes(wrapper.Value))
		return err
	}
	was, now := kind.New(), kind.New()
	if err := s.unmarshal(before.Get(content).Bytes(), was); err != nil {
		return err
	}
	if err := s.unmarshal(after.Get(content).Bytes(), now); err != nil {
		return err
	}
	edited, err := s.editEncoded(m.Get(content).Bytes(), was, now)
	m.Set(content, protoreflect.ValueOfBytes(edited))
	return err
}
