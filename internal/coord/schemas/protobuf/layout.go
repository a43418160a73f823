package protobuf

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"chronik/internal/base/jsonscan"
)

// layouts has all messages of a schema and of its imports.
type layouts map[protoreflect.FullName]*layout

// byURL returns the message that an Any names, or nil.
func (all layouts) byURL(url []byte) *layout {
	return all[protoreflect.FullName(url[bytes.LastIndexByte(url, '/')+1:])]
}

// layout has what payloads need from the descriptor of a message, whose methods are slow.
type layout struct {
	descriptor protoreflect.MessageDescriptor
	declared   []*fieldLayout // in the order of the schema, without extensions
	low        []*fieldLayout // by number, below lowNumbers
	high       map[protowire.Number]*fieldLayout
	required   []protoreflect.Name
	byName     map[string]*fieldLayout // by both names in JSON, without extensions
	onWire     []*fieldLayout          // the fields of declared, in the order in which the library writes them
	jsonBytes  int                     // the bytes that the message's field names and default values take in JSON
	form       form
	// unusual is set if only the library may convert the message: it is a MessageSet, a map entry
	// of the wrong shape, or the schema's own version of a well-known type.
	unusual bool
}

const lowNumbers = 128

// field returns the field or extension with a number, or nil.
func (l *layout) field(number protowire.Number) *fieldLayout {
	if int(number) < len(l.low) {
		return l.low[number]
	}
	return l.high[number]
}

// form is the JSON form of a message.
type form uint8

const (
	objectForm  form = iota
	decimalForm      // an object, except in queries
	anyForm
	timestampForm
	durationForm
	fieldMaskForm
	valueForm   // the field that is set
	wrapperForm // the only field
)

type fieldLayout struct {
	name      protoreflect.Name
	number    protowire.Number
	kind      protoreflect.Kind
	wire      protowire.Type
	packable  bool
	text      bool
	anyBytes  bool // libraries read the text even if it is not UTF-8, as in proto2
	onlyUTF8  bool // libraries refuse other text. In editions, neither may be set
	required  int  // the field's index in layout.required, or -1
	message   *layout
	enum      *enumLayout
	jsonBytes int // for an enum field, the length of the longest value name

	index    int    // in layout.declared; -1 for an extension
	label    string // the start of the field in JSON: "name":
	list     bool
	packed   bool // the list is written as one value
	isMap    bool
	presence bool   // JSON leaves the field out if it is not set
	oneof    uint64 // a bit for the field's oneof, or 0; the 65th oneof has the bit of the first
	unset    uint64 // the number of an enum field that is not set
}

type enumLayout struct {
	quoted  map[protoreflect.EnumNumber]string // the names in JSON
	numbers map[string]protoreflect.EnumNumber
	longest int // the length of the longest name
	isNull  bool
}

func layoutsOf(file *File) layouts {
	all := layouts{}
	var extensions []protoreflect.FieldDescriptor
	var add func(in protoreflect.MessageDescriptors)
	add = func(in protoreflect.MessageDescriptors) {
		for m := range each(in) {
			all[m.FullName()] = &layout{descriptor: m, form: formOf(m), unusual: isUnusual(m)}
			extensions = slices.AppendSeq(extensions, each(m.Extensions()))
			add(m.Messages())
		}
	}
	for _, f := range file.Files() {
		add(f.Messages())
		extensions = slices.AppendSeq(extensions, each(f.Extensions()))
	}
	enums := map[protoreflect.FullName]*enumLayout{}
	for _, l := range all {
		for f := range each(l.descriptor.Fields()) {
			l.add(f, all, enums)
		}
		l.prepareEncoding()
	}
	for _, f := range extensions {
		all[f.ContainingMessage().FullName()].add(f, all, enums)
	}
	return all
}

func formOf(m protoreflect.MessageDescriptor) form {
	if isDecimal(m) {
		return decimalForm
	}
	if !hasOwnForm(m) {
		return objectForm
	}
	switch m.Name() {
	case "Any":
		return anyForm
	case "Timestamp":
		return timestampForm
	case "Duration":
		return durationForm
	case "FieldMask":
		return fieldMaskForm
	case "Value":
		return valueForm
	}
	return wrapperForm
}

func isUnusual(m protoreflect.MessageDescriptor) bool {
	if m.IsMapEntry() {
		isPart := func(i int) bool {
			f := m.Fields().Get(i)
			return int(f.Number()) == i+1 && f.Cardinality() == protoreflect.Optional && !f.HasDefault()
		}
		return m.Fields().Len() != 2 || !isPart(0) || !isPart(1) || !isKey(m.Fields().Get(0).Kind())
	}
	options, _ := m.Options().(*descriptorpb.MessageOptions)
	return options.GetMessageSetWireFormat() || hasOwnForm(m) && !IsStandard(m.ParentFile().Path())
}

func isKey(k protoreflect.Kind) bool {
	return !slices.Contains([]protoreflect.Kind{
		protoreflect.MessageKind, protoreflect.GroupKind, protoreflect.BytesKind, protoreflect.EnumKind,
		protoreflect.FloatKind, protoreflect.DoubleKind,
	}, k)
}

func (l *layout) add(f protoreflect.FieldDescriptor, all layouts, enums map[protoreflect.FullName]*enumLayout) {
	field := &fieldLayout{
		name: f.Name(), number: f.Number(), kind: f.Kind(), wire: wireType(f.Kind()), required: -1, index: -1,
		text: f.Kind() == protoreflect.StringKind, anyBytes: f.Syntax() == protoreflect.Proto2,
		list: f.IsList(), packed: f.IsPacked(), isMap: f.IsMap(), presence: f.HasPresence(),
	}
	if edition, ok := f.(interface{ EnforceUTF8() bool }); ok && f.Syntax() == protoreflect.Editions {
		field.onlyUTF8 = edition.EnforceUTF8()
	} else {
		field.onlyUTF8 = f.Syntax() == protoreflect.Proto3
	}
	field.packable = f.IsList() && field.wire != protowire.BytesType && field.wire != protowire.StartGroupType
	if f.Cardinality() == protoreflect.Required {
		field.required = len(l.required)
		l.required = append(l.required, f.Name())
	}
	if f.Message() != nil {
		field.message = all[f.Message().FullName()]
	} else if e := f.Enum(); e != nil {
		if enums[e.FullName()] == nil {
			enums[e.FullName()] = enumLayoutOf(e)
		}
		field.enum = enums[e.FullName()]
		field.jsonBytes = field.enum.longest
		if !field.list && e.Values().Len() > 0 {
			field.unset = uint64(f.Default().Enum())
		}
	}
	if o := f.ContainingOneof(); o != nil && !o.IsSynthetic() {
		field.oneof = 1 << (o.Index() % 64)
	}
	if !f.IsExtension() {
		field.index = len(l.declared)
		field.label = string(jsonscan.AppendString(nil, f.TextName())) + ":"
		l.declared = append(l.declared, field)
	}
	l.unusual = l.unusual || f.HasDefault() && !field.presence
	l.jsonBytes += len(f.Name()) + len(`"":0,`) + field.jsonBytes
	l.setField(f.Number(), field)
}

// prepareEncoding sets byName and onWire. The library writes the fields by number, but those of
// oneofs last.
func (l *layout) prepareEncoding() {
	fields := l.descriptor.Fields()
	l.byName = make(map[string]*fieldLayout, 2*fields.Len())
	for _, nameOf := range []func(protoreflect.FieldDescriptor) string{
		protoreflect.FieldDescriptor.JSONName, protoreflect.FieldDescriptor.TextName,
	} {
		for f := range each(fields) {
			if name := nameOf(f); l.byName[name] == nil && !strings.HasPrefix(name, "[") {
				l.byName[name] = l.declared[f.Index()]
			}
		}
	}
	oneof := func(f *fieldLayout) int {
		if f.oneof == 0 {
			return -1
		}
		return fields.Get(f.index).ContainingOneof().Index()
	}
	l.onWire = slices.SortedFunc(slices.Values(l.declared), func(a, b *fieldLayout) int {
		return cmp.Or(cmp.Compare(oneof(a), oneof(b)), cmp.Compare(a.number, b.number))
	})
}

func (l *layout) setField(number protowire.Number, f *fieldLayout) {
	if number < 0 || number >= lowNumbers {
		if l.high == nil {
			l.high = map[protowire.Number]*fieldLayout{}
		}
		l.high[number] = f
		return
	}
	for len(l.low) <= int(number) {
		l.low = append(l.low, nil)
	}
	l.low[number] = f
}

func enumLayoutOf(e protoreflect.EnumDescriptor) *enumLayout {
	l := &enumLayout{
		quoted: map[protoreflect.EnumNumber]string{}, numbers: map[string]protoreflect.EnumNumber{},
		isNull: e.FullName() == nullValueName,
	}
	for v := range each(e.Values()) {
		l.numbers[string(v.Name())] = v.Number()
		l.longest = max(l.longest, len(v.Name()))
		if l.quoted[v.Number()] == "" { // of several aliases, the first counts
			l.quoted[v.Number()] = string(jsonscan.AppendString(nil, v.Name()))
		}
	}
	return l
}

func wireType(k protoreflect.Kind) protowire.Type {
	switch k {
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	}
	return protowire.VarintType
}
