// Encodes certificates field by field, because crypto/x509 refuses to create the malformed ones.

package main

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	_ "crypto/md5"
	"crypto/rand"
	"crypto/rsa"
	_ "crypto/sha1"
	"crypto/sha256"
	_ "crypto/sha512"
	"crypto/x509"
	"encoding/asn1"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// certificate describes one certificate; options change it.
type certificate struct {
	version             int
	serial, subject     []byte
	issuer              []byte // The parent's subject if nil.
	notBefore, notAfter []byte
	key                 string // An algorithm, or any other word for an Ed25519 key.
	hash                string // How an RSA or ECDSA parent signs; see signatureAlgorithm.
	extensions          []extension
	uniqueIDs           []byte
	outerAlgorithm      []byte // The same as the inner one if nil.
	badSignature        bool
	parent              *certificate // Self-signed if nil.
	encoded             []byte
}

type extension struct {
	id       string
	critical bool
	value    []byte
}

type option func(*certificate)

func (c *certificate) der() []byte {
	if c.encoded != nil {
		return c.encoded
	}
	parent := c.parent
	if parent == nil {
		parent = c
	}
	issuer := c.issuer
	if issuer == nil {
		issuer = parent.subject
	}
	signer := key(parent.key)
	algorithm, options := signatureAlgorithm(signer, c.hash)
	var version, extensions []byte
	if c.version != 1 {
		version = tlv(0xa0, integer(c.version-1))
	}
	for _, e := range c.extensions {
		var critical []byte
		if e.critical {
			critical = yes
		}
		extensions = append(extensions, seq(oid(e.id), critical, tlv(4, e.value))...)
	}
	if extensions != nil {
		extensions = tlv(0xa3, seq(extensions))
	}
	publicKey := must(x509.MarshalPKIXPublicKey(key(c.key).Public()))
	body := seq(version, tlv(2, c.serial), algorithm, issuer, seq(c.notBefore, c.notAfter),
		c.subject, publicKey, c.uniqueIDs, extensions)
	signature := sign(signer, body, options)
	if c.badSignature {
		signature[len(signature)/2] ^= 1
	}
	if c.outerAlgorithm != nil {
		algorithm = c.outerAlgorithm
	}
	c.encoded = seq(body, algorithm, tlv(3, []byte{0}, signature))
	return c.encoded
}

func sign(signer crypto.Signer, message []byte, options crypto.SignerOpts) []byte {
	if hash := options.HashFunc(); hash != 0 {
		state := hash.New()
		state.Write(message)
		message = state.Sum(nil)
	}
	return must(signer.Sign(rand.Reader, message, options))
}

// signatureAlgorithm takes a hash's name, for RSA with the suffix -pss, -pss-salt-20 or -bare.
func signatureAlgorithm(signer crypto.Signer, name string) ([]byte, crypto.SignerOpts) {
	name, variant, _ := strings.Cut(name, "-")
	row := map[string]struct {
		hash            crypto.Hash
		rsa, ecdsa, own string
	}{
		"md5":    {crypto.MD5, "4", "", ""},
		"sha1":   {crypto.SHA1, "5", "1", ""},
		"sha224": {crypto.SHA224, "14", "3.1", "4"},
		"sha256": {crypto.SHA256, "11", "3.2", "1"},
		"sha384": {crypto.SHA384, "12", "3.3", "2"},
		"sha512": {crypto.SHA512, "13", "3.4", "3"},
	}[name]
	const pkcs1 = "1.2.840.113549.1.1."
	switch signer.(type) {
	case ed25519.PrivateKey:
		return seq(oid("1.3.101.112")), crypto.Hash(0)
	case *ecdsa.PrivateKey:
		if variant == "null" {
			return seq(oid("1.2.840.10045.4."+row.ecdsa), null), row.hash
		}
		return seq(oid("1.2.840.10045.4." + row.ecdsa)), row.hash
	}
	switch variant {
	case "":
		return seq(oid(pkcs1+row.rsa), null), row.hash
	case "bare":
		return seq(oid(pkcs1 + row.rsa)), row.hash
	}
	salt, hash := row.hash.Size(), seq(oid("2.16.840.1.101.3.4.2."+row.own), null)
	if variant == "pss-salt-20" {
		salt = 20
	} else if variant == "pss-bare" {
		hash = seq(oid("2.16.840.1.101.3.4.2." + row.own))
	}
	parameters := seq(tlv(0xa0, hash), tlv(0xa1, seq(oid(pkcs1+"8"), hash)), tlv(0xa2, integer(salt)))
	return seq(oid(pkcs1+"10"), parameters), &rsa.PSSOptions{SaltLength: salt, Hash: row.hash}
}

var keys = map[string]crypto.Signer{}

// key returns the same key for the same name. Ed25519 keys and signatures are reproducible.
func key(name string) crypto.Signer {
	if keys[name] == nil {
		curve := map[string]elliptic.Curve{"p224": elliptic.P224(), "p256": elliptic.P256(),
			"p384": elliptic.P384(), "p521": elliptic.P521()}[name]
		if bits, isRSA := strings.CutPrefix(name, "rsa"); isRSA {
			keys[name] = must(rsa.GenerateKey(rand.Reader, must(strconv.Atoi(bits))))
		} else if curve != nil {
			keys[name] = must(ecdsa.GenerateKey(curve, rand.Reader))
		} else {
			seed := sha256.Sum256([]byte(name))
			keys[name] = ed25519.NewKeyFromSeed(seed[:])
		}
	}
	return keys[name]
}

// DER.

var yes, null = []byte{1, 1, 0xff}, []byte{5, 0}

func tlv(tag byte, parts ...[]byte) []byte {
	encoded := must(asn1.Marshal(bytes.Join(parts, nil)))
	encoded[0] = tag
	return encoded
}

func seq(parts ...[]byte) []byte        { return tlv(0x30, parts...) }
func text(tag byte, text string) []byte { return tlv(tag, []byte(text)) }
func integer(value int) []byte          { return must(asn1.Marshal(value)) }

func oid(dotted string) []byte {
	return tlv(6, must(must(x509.ParseOID(dotted)).MarshalBinary()))
}

func each[T any](items []T, encode func(T) []byte) (all []byte) {
	for _, item := range items {
		all = append(all, encode(item)...)
	}
	return all
}

// Names.

const (
	utf8String, numericString, printableString, t61String = 12, 18, 19, 20
	ia5String, visibleString, universalString, bmpString  = 22, 26, 28, 30
)

func attribute(id string, value []byte) []byte { return seq(oid(id), value) }
func rdn(attributes ...[]byte) []byte          { return tlv(0x31, attributes...) }
func cn(tag byte, value string) []byte         { return rdn(attribute("2.5.4.3", text(tag, value))) }
func org(tag byte, value string) []byte        { return rdn(attribute("2.5.4.10", text(tag, value))) }

// generalName encodes KIND:VALUE. An IP constraint is a prefix; dir is an organization's name.
func generalName(name string) []byte {
	kind, value, _ := strings.Cut(name, ":")
	switch kind {
	case "ip":
		prefix, err := netip.ParsePrefix(value)
		if err != nil {
			return tlv(0x87, netip.MustParseAddr(value).AsSlice())
		}
		mask := make([]byte, prefix.Addr().BitLen()/8)
		for bit := range prefix.Bits() {
			mask[bit/8] |= 0x80 >> (bit % 8)
		}
		return tlv(0x87, prefix.Addr().AsSlice(), mask)
	case "dir":
		return tlv(0xa4, seq(org(utf8String, value)))
	case "upn":
		return tlv(0xa0, oid("1.3.6.1.4.1.311.20.2.3"), tlv(0xa0, text(utf8String, value)))
	case "other":
		return tlv(0xa0, oid(private+"9"), tlv(0xa0, text(utf8String, value)))
	case "id":
		return tlv(0x88, oid(value)[2:])
	}
	return text(map[string]byte{"mail": 0x81, "dns": 0x82, "uri": 0x86, "octets": 0x87}[kind], value)
}

// Options.

const (
	keyUsageID, namesID, basicID, constraintsID = "2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30"
	policiesID, usagesID                        = "2.5.29.32", "2.5.29.37"
	// The enterprise number that RFC 5612 reserves for examples.
	private = "1.3.6.1.4.1.32473."
)

func without(id string) option {
	return func(c *certificate) {
		c.extensions = slices.DeleteFunc(c.extensions, func(e extension) bool { return e.id == id })
	}
}

func also(id string, critical bool, value []byte) option {
	return func(c *certificate) { c.extensions = append(c.extensions, extension{id, critical, value}) }
}

func with(id string, critical bool, value []byte) option {
	return all(without(id), also(id, critical, value))
}

func all(options ...option) option {
	return func(c *certificate) {
		for _, change := range options {
			if change != nil {
				change(c)
			}
		}
	}
}

func critical(id string, is bool) option {
	return func(c *certificate) {
		c.extensions[slices.IndexFunc(c.extensions, func(e extension) bool { return e.id == id })].critical = is
	}
}

func subject(rdns ...[]byte) option { return func(c *certificate) { c.subject = seq(rdns...) } }
func keyed(name string) option      { return func(c *certificate) { c.key = name } }
func hashed(name string) option     { return func(c *certificate) { c.hash = name } }
func serial(octets string) option   { return func(c *certificate) { c.serial = []byte(octets) } }
func version(number int) option     { return func(c *certificate) { c.version = number } }
func bare(c *certificate)           { c.extensions = nil }
func pathLength(most int) option    { return with(basicID, true, seq(yes, integer(most))) }

func moment(digits string) []byte {
	if len(digits) >= 15 && !strings.Contains(digits, "+") {
		return text(24, digits)
	}
	return text(23, digits)
}

func valid(from, to string) option {
	return func(c *certificate) { c.notBefore, c.notAfter = moment(from), moment(to) }
}

// onlyNames sets the subject alternative names; names adds the address that clients dial.
func onlyNames(list ...string) option { return with(namesID, false, seq(each(list, generalName))) }
func names(list ...string) option     { return onlyNames(append([]string{"ip:127.0.0.1"}, list...)...) }

// constraints takes names with the prefix + (permitted) or - (excluded).
func constraints(list ...string) option {
	var trees [2][]byte
	for _, name := range list {
		index := strings.IndexByte("+-", name[0])
		trees[index] = append(trees[index], seq(generalName(name[1:]))...)
	}
	for index, tree := range trees {
		if tree != nil {
			trees[index] = tlv(0xa0+byte(index), tree)
		}
	}
	return with(constraintsID, true, seq(trees[:]...))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
