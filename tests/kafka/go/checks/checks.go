// Package checks provides the command line, test records, assertions and scenarios for both Go clients.
package checks

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"
	"unicode/utf8"
)

// Header is a record's header; its value may be null.
type Header struct {
	Name  string
	Value []byte
}

// Record is a produced or consumed Kafka record.
type Record struct {
	Partition   int32
	Offset      int64
	Key, Value  []byte
	TimestampMs int64
	Headers     []Header
}

// ByKey is a partition value that lets the client's partitioner choose.
const ByKey int32 = -1

// Options is the parsed command line: BOOTSTRAP SCENARIO [ARGUMENT…], with flags in any position.
type Options struct {
	Bootstrap, Scenario       string
	Rest                      []string
	Mechanism, User, Password string
	TLS                       *tls.Config
	Newest                    bool
}

// CommandLine parses the command line and starts the timer for --deadline.
func CommandLine() *Options {
	options := &Options{}
	set := flag.NewFlagSet(os.Args[0], flag.ExitOnError)
	set.StringVar(&options.Mechanism, "sasl", "", "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
	set.StringVar(&options.User, "user", "", "")
	set.StringVar(&options.Password, "password", "", "")
	set.BoolVar(&options.Newest, "newest", false,
		"sarama only: use the newest protocol version instead of the default")
	seconds := set.Float64("deadline", 300, "overall timeout in seconds")
	ca := set.String("ca", "", "CA certificate file; enables TLS")
	args, positional := os.Args[1:], []string{}
	for len(args) > 0 {
		Must(set.Parse(args))
		if args = set.Args(); len(args) > 0 {
			positional, args = append(positional, args[0]), args[1:]
		}
	}
	True(len(positional) >= 2, "usage: PROGRAM BOOTSTRAP SCENARIO [ARGUMENT…]")
	options.Bootstrap, options.Scenario, options.Rest = positional[0], positional[1], positional[2:]
	if *ca != "" {
		pem, err := os.ReadFile(*ca)
		Must(err)
		roots := x509.NewCertPool()
		True(roots.AppendCertsFromPEM(pem), "cannot parse the CA certificate")
		options.TLS = &tls.Config{RootCAs: roots}
	}
	time.AfterFunc(time.Duration(*seconds*float64(time.Second)), func() {
		fmt.Printf("FAILED: timed out after %g s\n", *seconds)
		os.Exit(1)
	})
	return options
}

// Must fails the scenario if err is not nil.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// True fails the scenario if condition is false.
func True(condition bool, label string) {
	if !condition {
		panic(label)
	}
}

// Equal fails the scenario if the values differ.
func Equal[T comparable](actual, expected T, label string) {
	if actual != expected {
		panic(fmt.Sprintf("%s: got %v, expected %v", label, actual, expected))
	}
}

// Until polls condition until it holds, and fails the scenario after 60 seconds.
func Until(label string, condition func() bool) {
	for deadline := time.Now().Add(60 * time.Second); !condition(); time.Sleep(20 * time.Millisecond) {
		True(time.Now().Before(deadline), "timed out after 60 s: "+label)
	}
}

// Unique returns name with a random suffix.
func Unique(name string) string {
	random := make([]byte, 6)
	_, err := rand.Read(random)
	Must(err)
	return name + "-" + hex.EncodeToString(random)
}

// RecordsFor returns test records that cover null keys; null, empty and compressible values; repeated and
// null headers; and explicit timestamps.
func RecordsFor(codec string) []Record {
	firstMs := time.Now().UnixMilli() - 3_600_000
	records := []Record{}
	for number := range 200 {
		value := fmt.Appendf(nil, "%s %d %s", codec, number, strings.Repeat("Park Street ", 20))
		record := Record{Partition: int32(number % 4), Value: value, TimestampMs: firstMs + int64(number)}
		if number%5 != 0 {
			record.Key = fmt.Appendf(nil, "key %d", number%10)
		}
		if number == 7 {
			record.Value = nil
		} else if number == 8 {
			record.Value = []byte{}
		}
		if number%2 == 1 {
			record.Headers = []Header{{"codec", []byte(codec)}, {"again", []byte("1")}, {"again", []byte("2")},
				{"empty", []byte{}}, {"null", nil}}
		}
		records = append(records, record)
	}
	return records
}

// SameRecords asserts that a partition holds the records sent to it, in order and with consecutive offsets.
func SameRecords(received, sent []Record, partition int32) {
	expected := []Record{}
	for _, record := range sent {
		if record.Partition == partition {
			record.Offset = int64(len(expected))
			expected = append(expected, record)
		}
	}
	Equal(len(received), len(expected), fmt.Sprintf("records in partition %d", partition))
	for position := range expected {
		Equal(ToJSON(received[position]), ToJSON(expected[position]), "record")
	}
}

// text converts bytes for JSON output: a string if they are valid UTF-8, or else a base64 object.
func text(data []byte) any {
	switch {
	case data == nil:
		return nil
	case utf8.Valid(data):
		return string(data)
	default:
		return map[string]string{"base64": base64.StdEncoding.EncodeToString(data)}
	}
}

// ToJSON formats a record as one line of JSON.
func ToJSON(record Record) string {
	headers := [][]any{}
	for _, header := range record.Headers {
		headers = append(headers, []any{header.Name, text(header.Value)})
	}
	var line bytes.Buffer
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)
	Must(encoder.Encode(map[string]any{"partition": record.Partition, "offset": record.Offset,
		"key":   text(record.Key),
		"value": text(record.Value), "timestamp": record.TimestampMs, "headers": headers}))
	return strings.TrimSpace(line.String())
}
