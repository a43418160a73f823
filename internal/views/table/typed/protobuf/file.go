package protobuf

import (
	"errors"

	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/coord/schemas/protobuf"
)

// File is a schema with its messages.
type File struct{ compiled *protobuf.File }

// Compile is like [protobuf.Compile], but refuses files that define messages of google.protobuf,
// which would be mistaken for the standard messages that have special columns.
func Compile(text string, references map[string]string) (*File, error) {
	compiled, err := protobuf.Compile(text, references)
	if err != nil {
		return nil, err
	}
	for _, f := range compiled.Files() {
		if f.Package() == "google.protobuf" && !protobuf.IsStandard(f.Path()) {
			return nil, errors.New("read the Protobuf schema: " +
				"the package google.protobuf is that of Protobuf's own files: choose another one")
		}
	}
	return &File{compiled}, nil
}

// Decoder returns the decoder of a message with that name, which may lack the package. An empty
// name stands for the first message.
func (f *File) Decoder(name string) (*Decoder, error) { return decoderOf(f.compiled.Message(name)) }

// Message is [protobuf.File.Of].
func (f *File) Message(indexes, message []byte) (protoreflect.MessageDescriptor, error) {
	return f.compiled.Of(indexes, message)
}

// DecoderOf returns the decoder of a message that Message has returned.
func (f *File) DecoderOf(m protoreflect.MessageDescriptor) *Decoder { return newDecoder(m) }

func decoderOf(m protoreflect.MessageDescriptor, err error) (*Decoder, error) {
	if err != nil {
		return nil, err
	}
	return newDecoder(m), nil
}
