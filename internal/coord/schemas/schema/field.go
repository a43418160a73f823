package schema

// Field says which JSON values a field accepts, so that untyped text, such as a CSV cell, can be
// converted to one. It is the zero value for an unknown field.
type Field struct {
	Text, Number, Boolean, Null bool
	Fraction                    bool   // Number is not only integers
	Nested                      bool   // an object or an array
	Optional                    bool   // the field may be left out
	TimeLayout                  string // the layout of package time, for a date or a timestamp

	// Decimal is set for Protobuf's decimal, which is an object. Scale is the one that it declares.
	Decimal bool
	Scale   int
}

// Integer reports whether the field takes numbers, but only whole ones, and no text.
func (f Field) Integer() bool { return f.Number && !f.Fraction && !f.Text }

// Element stands for any element of an array in the path of a field. No name is like it, because it
// is not UTF-8.
const Element = "\xff"

// Typed is a [Schema] that describes its fields.
type Typed interface {
	// Field returns the field at a path of names. message is as for [Schema.AppendPayload].
	Field(path []string, message string) Field
	// Memory returns [Source.Memory], for those who rewrite a text by the types of its fields.
	Memory() *Memory
}
