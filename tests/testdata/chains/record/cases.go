// The chains. Each is a plain one (root, intermediate CA, leaf) with a few changes.

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

type chain struct {
	name    string
	host    string // What a client dials.
	trusted []*certificate
	sent    []*certificate // The leaf comes first.
}

var chains []*chain

const forever = "99991231235959Z"

var expired = valid("000101000000Z", "010101000000Z")

func issue(parent *certificate, name string, options ...option) *certificate {
	c := &certificate{version: 3, serial: []byte{1}, key: name, hash: "sha256", parent: parent}
	all(subject(cn(utf8String, name)), valid("200101000000Z", forever), all(options...))(c)
	return c
}

func ca(parent *certificate, name string, options ...option) *certificate {
	return issue(parent, name, with(basicID, true, seq(yes)), all(options...))
}

func leaf(parent *certificate, options ...option) *certificate {
	return issue(parent, "leaf", names(), all(options...))
}

var plainRoot = ca(nil, "R")

// root has a name that no other chain uses, so that one bundle can hold the roots of all chains.
func root(options ...option) *certificate {
	return ca(nil, fmt.Sprint("R", len(chains)), options...)
}

func add(name string, trusted *certificate, sent ...*certificate) *chain {
	chains = append(chains, &chain{name, "127.0.0.1", []*certificate{trusted}, sent})
	return chains[len(chains)-1]
}

// line adds a chain with an option for each certificate, from the root down to the leaf.
func line(name string, options ...option) *chain {
	top := plainRoot
	if options[0] != nil {
		top = root(options[0])
	}
	parent, sent := top, []*certificate{}
	for depth, change := range options[1 : len(options)-1] {
		parent = ca(parent, fmt.Sprint("I", depth), change)
		sent = slices.Insert(sent, 0, parent)
	}
	return add(name, top, slices.Insert(sent, 0, leaf(parent, options[len(options)-1]))...)
}

// everywhere tries a change on the root, the intermediate CA and the leaf in turn.
func everywhere(name string, change option) {
	line(name+" in root", change, nil, nil)
	belowRoot(name, change)
}

// belowRoot is for a change with which etcd would not load its bundle.
func belowRoot(name string, change option) {
	line(name+" in CA", nil, change, nil)
	line(name+" in leaf", nil, nil, change)
}

func generate() {
	line("plain", nil, nil, nil)
	nameConstraints()
	otherConstraints()
	policies()
	usages()
	structure()
	paths()
	algorithms()
	subjects()
	hosts()
	revocations()
}

func nameConstraints() {
	for _, row := range [][]string{
		{"dns:c.test", "dns:c.test", "dns:A.b.C.test", "dns:abc.test", "dns:*.c.test", "dns:*.test", "dns:a.c.test.", "dns:a..c.test", "dns:a_b.c.test", "uri:s://d.test"},
		{"dns:.c.test", "dns:c.test", "dns:a.c.test", "dns:*.c.test"},
		{"dns:a.c.test", "dns:*.c.test", "dns:*.d.test", "dns:*x.c.test"},
		{"dns:", "dns:c.test"},
		{"uri:c.test", "uri:spiffe://c.test/a", "uri:spiffe://a.C.test", "uri:spiffe://d.test/c.test", "uri:https://u:p@c.test:1/", "uri:https://c.test@d.test", "uri:https://d.test?@c.test", "uri:https://d.test#@c.test", "uri:urn:c.test", "uri:https://10.0.0.1/", "uri:https://[::1]:1/", "uri://c.test", "uri:s://*.test"},
		{"uri:.c.test", "uri:s://c.test", "uri:s://a.c.test"},
		{"mail:c.test", "mail:o@c.test", "mail:o@a.C.test", "mail:o@d.test", "mail:c.test", `mail:"o@d.test"@c.test`, "mail:o@d.test@c.test", "mail:.o@c.test"},
		{"mail:.c.test", "mail:o@c.test", "mail:o@a.c.test"},
		{"mail:o@c.test", "mail:o@C.test", "mail:O@c.test", `mail:"o"@c.test`, `mail:\o@c.test`, "mail:o@a.c.test"},
	} {
		for _, name := range row[1:] {
			for _, sign := range []string{"+", "-"} {
				line(fmt.Sprint("constraint ", sign, row[0], " for ", name), nil, constraints(sign+row[0]), names(name))
			}
		}
		line(fmt.Sprint("root constraint +", row[0], " for ", row[1]), constraints("+"+row[0]), nil, names(row[1]))
		line(fmt.Sprint("root constraint -", row[0], " for ", row[1]), constraints("-"+row[0]), nil, names(row[1]))
	}
	for _, row := range [][2]string{
		{"+ip:127.0.0.0/8", "ip:127.255.0.1"}, {"+ip:127.0.0.0/8", "ip:128.0.0.1"},
		{"+ip:127.0.0.0/8", "ip:::1"}, {"+ip:127.0.0.0/8", "ip:::ffff:127.0.0.1"},
		{"+ip:127.0.0.0/8 +ip:fd00::/7", "ip:fc00::1"}, {"+ip:127.0.0.0/8 +ip:fd00::/8", "ip:fd00::1"},
		{"+ip:127.0.0.0/8 +ip:fd00::/8", "ip:fe00::1"}, {"+ip:127.9.9.9/8", "dns:c.test"},
		{"-ip:10.0.0.0/9", "ip:10.127.0.1"}, {"-ip:10.0.0.0/9", "ip:10.128.0.1"},
		{"-ip:10.0.0.0/8", "ip:::ffff:10.0.0.1"}, {"-ip:::/0", "ip:10.0.0.1"}, {"-ip:::/0", "ip:::1"},
		{"-ip:0.0.0.0/0", "dns:c.test"}, {"+dns:c.test -dns:a.c.test", "dns:b.c.test"},
		{"+dns:c.test -dns:a.c.test", "dns:b.a.c.test"}, {"+dns:c.test +dns:d.test", "dns:d.test dns:c.test"},
		{"+dns:c.test +dns:d.test", "dns:d.test dns:e.test"}, {"+dns:c.test", "uri:urn:a"},
		{"+dns:c.test", "mail:nobody"}, {"+ip:127.0.0.0/8", "dns:c.test."}, {"+dns:c.test", "upn:o@d.test"},
		{"+dns:c.test +uri:c.test +mail:c.test +ip:127.0.0.1/32", "dns:c.test uri:s://c.test mail:o@c.test"},
	} {
		line("constraints "+row[0]+" for "+row[1], nil, constraints(strings.Fields(row[0])...), names(strings.Fields(row[1])...))
	}
	for _, bad := range []string{"dns:c.test.", "dns:a..test", "dns:a b", "dns:\xe4.test", "uri:10.0.0.1", "uri:c.test.", "mail:@c.test", "mail:o@", "octets:\x0a\x00\x00\x00", "octets:\x0a\x00\x00\x00\xff\x00\xff\x00"} {
		line(fmt.Sprintf("odd constraint %+q", bad), nil, constraints("-"+bad), nil)
	}
	permit, tree := constraints("+dns:c.test"), seq(generalName("dns:c.test"))
	line("constraint not critical", nil, all(permit, critical(constraintsID, false)), names("dns:d.test"))
	line("constraint and common name", nil, permit, subject(cn(utf8String, "d.test")))
	line("constraint and no names", nil, permit, without(namesID))
	line("constraint and mail in subject", nil, constraints("+mail:c.test"), subject(rdn(attribute("1.2.840.113549.1.9.1", text(ia5String, "o@d.test")))))
	line("constraint on own names", nil, all(permit, onlyNames("dns:d.test")), nil)
	line("constraint on names of a CA", nil, permit, onlyNames("dns:d.test"), nil)
	line("constraint in leaf", nil, nil, all(permit, names("dns:d.test")))
	line("constraint widened below", nil, permit, constraints("+dns:test"), names("dns:d.test"))
	line("constraint narrowed below", nil, constraints("+dns:test"), permit, names("dns:c.test"))
	for _, row := range []struct {
		name  string
		value []byte
	}{
		{"empty", seq()},
		{"with empty lists", seq(tlv(0xa0), tlv(0xa1))},
		{"excluding after an empty list", seq(tlv(0xa0), tlv(0xa1, tree))},
		{"permitting before an empty list", seq(tlv(0xa0, tree), tlv(0xa1))},
		{"with a damaged exclusion", seq(tlv(0xa0, tree), tlv(0xa1, tree, null))},
		{"in the wrong order", seq(tlv(0xa1, seq(generalName("dns:d.test"))), tlv(0xa0, tree))},
		{"with a maximum", seq(tlv(0xa0, seq(generalName("dns:c.test"), tlv(0x81, []byte{0}))))},
	} {
		line("constraints "+row.name, nil, with(constraintsID, true, row.value), names("dns:a.c.test"))
	}
}

// otherConstraints has the kinds of name that Go does not check.
func otherConstraints() {
	lax := func(list ...string) option { return all(constraints(list...), critical(constraintsID, false)) }
	in := func(tag byte, name string) option { return subject(org(tag, name), cn(utf8String, "leaf")) }
	line("directory constraint critical", nil, constraints("+dir:C"), in(utf8String, "C"))
	line("directory constraint critical in root", constraints("+dir:C"), in(utf8String, "C"))
	line("directory permitted", nil, lax("+dns:c.test", "+dir:C"), in(utf8String, "C"))
	line("directory permitted in another spelling", nil, lax("+dir:C d"), in(printableString, " c  D"))
	line("directory permitted and empty subject", nil, lax("+dir:C"), subject())
	line("directory permitted and DNS name not", nil, lax("+dns:c.test", "+dir:C"), all(in(utf8String, "C"), names("dns:d.test")))
	line("directory not excluded", nil, lax("-dir:D"), in(utf8String, "C"))
	line("skipped: directory not permitted", nil, lax("+dir:C"), in(utf8String, "D"))
	line("skipped: directory not permitted by root", lax("+dir:C"), in(utf8String, "D"))
	line("skipped: directory of a CA not permitted", nil, lax("+dir:C"), nil, in(utf8String, "C"))
	line("skipped: directory among names not permitted", nil, lax("+dir:C"), all(in(utf8String, "C"), names("dir:D")))
	line("skipped: directory excluded in another spelling", nil, lax("-dir:C"), in(bmpString, "\x00c"))
	line("UPN constraint critical", nil, constraints("+upn:c.test"), nil)
	line("UPN constraint and no such name", nil, lax("+upn:c.test"), names("other:a"))
	line("skipped: UPN constraint and such a name", nil, lax("+upn:c.test"), names("upn:o@d.test"))
	line("registered id constraint and no such name", nil, lax("-id:1.2.3"), nil)
	line("skipped: registered id excluded", nil, lax("-id:1.2.3"), names("id:1.2.3"))
}

// policy reads words such as "1", "any", "1>2" (a mapping), and the limits "require=0",
// "nomap=0" and "noany=0". All these extensions are critical.
func policy(words string) option {
	id := func(word string) []byte {
		if word == "any" {
			return oid("2.5.29.32.0")
		}
		return oid(private + word)
	}
	values := map[string][]byte{}
	for word := range strings.FieldsSeq(words) {
		count := []byte{word[len(word)-1] - '0'}
		from, to, isMapping := strings.Cut(word, ">")
		switch kind, _, _ := strings.Cut(word, "="); {
		case kind == "require":
			values["36"] = append(values["36"], tlv(0x80, count)...)
		case kind == "nomap":
			values["36"] = append(values["36"], tlv(0x81, count)...)
		case kind == "noany":
			values["54"] = tlv(2, count)
		case isMapping:
			values["33"] = append(values["33"], seq(id(from), id(to))...)
		default:
			values["32"] = append(values["32"], seq(id(word))...)
		}
	}
	var options []option
	for _, arc := range []string{"32", "33", "36", "54"} {
		if value := values[arc]; value != nil && arc == "54" {
			options = append(options, with("2.5.29.54", true, value))
		} else if value != nil {
			options = append(options, with("2.5.29."+arc, true, seq(value)))
		}
	}
	if options == nil {
		return nil
	}
	return all(options...)
}

func policies() {
	rows := []string{
		"|any|", "||1", "1|2|3", "|any nomap=0 noany=0|", "require=0||", "1 require=0|2|2",
		"|1 require=0|1", "|1 require=0|2", "|1 require=0|", "|require=0|1", "|1 require=0|any",
		"|any require=0|1", "|any require=0|any", "|any require=0 noany=0|any", "|any require=0 noany=0|1",
		"|any require=0 noany=1|any|any", "|any require=0 noany=1|any|1", "|any require=0 noany=0|any|1",
		"|require=1|", "|require=2|", "|require=2||", "|require=3||", "||require=0", "||require=1",
		"|1|1 require=0", "|2|1 require=0", "|1 1>2 require=0|2", "|1 1>2 require=0|1",
		"|any 1>2 require=0|2", "|1 1>2 1>3 require=0|3", "|1 2 1>2 2>1 require=0|1", "|1 1>2 require=0 nomap=0|2",
		"|1 require=0 nomap=0|1 1>2|2", "|1 require=0 nomap=0|1 1>2|1", "|1 require=0 nomap=1|1 1>2|2",
		"|any 1>2 require=0 noany=0|any", "|1 any>1|1", "|1 1>any|1", "|any>1|", "||1 any>1", "|1|2|3 any>1|1",
		"|any require=0 nomap=0|any any>1|1", "||1 1",
	}
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	for range 40 {
		var row strings.Builder
		for range 3 {
			row.WriteString("|" + strings.Join(strings.Fields(pick("1", "1 2", "any", "any", "2 any")+
				pick("", "", " 1>2", " 2>1")+pick("", " require=0", " require=2")+
				pick("", "", " nomap=0", " nomap=1")+pick("", "", " noany=0", " noany=1")), " "))
		}
		rows = append(rows, row.String()+"|"+pick("1", "2", "any"))
	}
	for _, row := range rows {
		var options []option
		for words := range strings.SplitSeq(row, "|") {
			options = append(options, policy(words))
		}
		line("policies "+row, options...)
	}
	renewed := all(subject(cn(utf8String, "I0")), keyed("renewed"))
	line("policies count no self-issued CA", nil, policy("require=2"), renewed, nil)
	line("policies let a self-issued CA have any", nil, policy("1 require=0 noany=0"), all(renewed, policy("any")), policy("1"))
	notice := seq(seq(oid("1.3.6.1.5.5.7.2.1"), text(ia5String, "https://c.test")))
	line("policies with a qualifier", nil, policy("1 require=0"), with(policiesID, true, seq(seq(oid(private+"1"), notice))))
	line("policies with a damaged entry", nil, nil, with(policiesID, false, seq(seq(oid(private+"1")), null)))
	line("policies with a damaged mapping", nil, with("2.5.29.33", false, seq(seq(oid(private+"1")))), nil)
}

func usages() {
	ids := map[string]string{"server": "1.3.6.1.5.5.7.3.1", "client": "1.3.6.1.5.5.7.3.2",
		"mail": "1.3.6.1.5.5.7.3.4", "any": "2.5.29.37.0", "private": private + "1", "step-up": "2.16.840.1.113730.4.1"}
	usage := func(words string) option {
		return with(usagesID, false, seq(each(strings.Fields(words), func(word string) []byte { return oid(ids[word]) })))
	}
	for _, words := range []string{"server", "client", "server client", "mail any", "private", "step-up", ""} {
		everywhere("extended usage ["+words+"]", usage(words))
	}
	line("extended usage any below server", nil, usage("server"), usage("any"))
	line("extended usage client below server", nil, usage("server"), usage("client"))
	line("extended usage client below any", nil, usage("any"), usage("client"))
	line("extended usage critical", nil, nil, all(usage("client"), critical(usagesID, true)))
	for _, row := range [][2]string{{"signature", "\x07\x80"}, {"certificates", "\x02\x04"}, {"lists", "\x01\x02"}, {"none", "\x00"}, {"ninth", "\x07\x00\x80"}, {"tenth", "\x06\x00\x40"}} {
		everywhere("key usage "+row[0], with(keyUsageID, true, text(3, row[1])))
	}
}

func structure() {
	everywhere("expired", expired)
	everywhere("not yet valid", valid("99990101000000Z", forever))
	everywhere("valid since 1950", valid("500101000000Z", forever))
	line("valid until 1950", nil, nil, valid("500101000000Z", "500102000000Z"))
	line("time without seconds", nil, nil, valid("2001010000Z", forever))
	line("time with an offset", nil, nil, valid("200101000000+0100", forever))
	line("time with a fraction", nil, nil, valid("20200101000000.5Z", forever))
	line("time in month 13", nil, nil, valid("201301000000Z", forever))
	everywhere("unknown extension", with(private+"1", false, null))
	everywhere("unknown critical extension", with(private+"1", true, null))
	everywhere("no basic constraints", all(without(basicID), with(private+"1", false, null)))
	everywhere("not a CA", with(basicID, true, seq()))
	everywhere("a CA, not critically", with(basicID, false, seq(yes)))
	everywhere("version 1", all(version(1), bare))
	everywhere("version 2", all(version(2), bare))
	everywhere("version 1 with extensions", version(1))
	belowRoot("version 4", version(4))
	everywhere("bad signature", func(c *certificate) { c.badSignature = true })
	belowRoot("two signature algorithms", func(c *certificate) { c.outerAlgorithm = seq(oid("1.3.101.113")) })
	belowRoot("unique ids", func(c *certificate) { c.uniqueIDs = slices.Concat(text(0x81, "\x00a"), text(0x82, "\x00b")) })
	belowRoot("extension twice", all(also(private+"1", false, null), also(private+"1", false, null)))
	line("explicit false in basic constraints", nil, nil, with(basicID, true, seq([]byte{1, 1, 0})))
	line("CA flag of 1", nil, with(basicID, true, seq([]byte{1, 1, 1})), nil)
	for _, row := range [][2]string{{"zero", "\x00"}, {"negative", "\x80"}, {"padded", "\x00\x01"}, {"empty", ""}, {"of 30 octets", strings.Repeat("z", 30)}} {
		belowRoot("serial "+row[0], serial(row[1]))
	}
	url := generalName("uri:http://c.test")
	for _, e := range []struct {
		name, id string
		value    []byte
	}{
		{"subject key id", "2.5.29.14", text(4, "a")},
		{"authority key id", "2.5.29.35", seq(text(0x80, "a"))},
		{"authority access", "1.3.6.1.5.5.7.1.1", seq(seq(oid("1.3.6.1.5.5.7.48.1"), url))},
		{"distribution points", "2.5.29.31", seq(seq(tlv(0xa0, tlv(0xa0, url))))},
		{"issuer names", "2.5.29.18", seq(url)},
		{"Netscape type", "2.16.840.1.113730.1.1", text(3, "\x04\x10")},
	} {
		line(e.name, nil, nil, with(e.id, false, e.value))
		line(e.name+" critical", nil, nil, with(e.id, true, e.value))
		line(e.name+" damaged", nil, nil, with(e.id, false, null))
	}
	for _, id := range []string{keyUsageID, namesID, basicID, constraintsID, policiesID, usagesID, "2.5.29.33", "2.5.29.36", "2.5.29.54"} {
		line("damaged extension "+id, nil, with(id, false, null), nil)
	}
	for _, arc := range []string{"2147483647", "2147483648"} {
		line("extension id with arc "+arc, nil, with(private+arc, false, null))
		line("attribute type with arc "+arc, nil, subject(rdn(attribute(private+arc, text(utf8String, "a")))))
		line("extended usage with arc "+arc, nil, with(usagesID, false, seq(oid("2.5.29.37.0"), oid(private+arc))))
		line("policy with arc "+arc, nil, policy(arc+" require=0"), policy(arc))
	}
	line("key ids that differ", nil, with("2.5.29.14", false, text(4, "a")), with("2.5.29.35", false, seq(text(0x80, "b"))))
}

func paths() {
	for most := range 3 {
		line(fmt.Sprint("path length ", most, " in root above two"), pathLength(most), nil, nil, nil)
		line(fmt.Sprint("path length ", most, " in CA above one"), nil, pathLength(most), nil, nil)
	}
	line("path length 0 above the leaf", nil, pathLength(0), pathLength(5))
	line("path length above a self-issued CA", nil, pathLength(0), all(subject(cn(utf8String, "I0")), keyed("renewed")), nil)
	line("path length negative", nil, pathLength(-1), nil)
	line("no intermediate CA", nil, nil)
	line("twelve intermediate CAs", make([]option, 14)...)

	upper := ca(plainRoot, "I0")
	lower := ca(upper, "I1")
	stranger := ca(nil, "stranger")
	add("CAs out of order", plainRoot, leaf(lower), upper, lower)
	add("CA missing", plainRoot, leaf(lower), lower)
	add("CA twice", plainRoot, leaf(upper), upper, upper)
	add("root sent", plainRoot, leaf(upper), upper, plainRoot)
	add("unknown root sent", plainRoot, leaf(stranger), stranger)
	add("root's name with another key", plainRoot, leaf(ca(nil, "R", keyed("other"))), ca(nil, "R", keyed("other")))
	add("unrelated certificate sent", plainRoot, leaf(upper), ca(stranger, "x", expired), upper)
	add("malformed certificate sent", plainRoot, leaf(upper), upper, ca(stranger, "x", serial("\x80")))
	add("issuer in another string type", plainRoot, leaf(upper, func(c *certificate) { c.issuer = seq(cn(printableString, "I0")) }), upper)
	add("issuer in another case", plainRoot, leaf(upper, func(c *certificate) { c.issuer = seq(cn(utf8String, "i0")) }), upper)

	// Two certificates for one CA: only the second leads anywhere.
	for _, row := range []struct {
		name  string
		first *certificate
	}{
		{"expired", ca(plainRoot, "I0", expired)},
		{"cross-signed by a stranger", ca(stranger, "I0")},
		{"self-signed", ca(nil, "I0")},
		{"with another key", ca(plainRoot, "I0", keyed("other"))},
		{"constrained", ca(plainRoot, "I0", constraints("+ip:10.0.0.0/8"))},
		{"requiring a policy", ca(plainRoot, "I0", policy("require=0"))},
	} {
		add("twin "+row.name+" first", plainRoot, leaf(upper), row.first, upper)
		add("twin "+row.name+" alone", plainRoot, leaf(upper), row.first)
	}
	add("root cross-signed", plainRoot, leaf(stranger), stranger, ca(plainRoot, "stranger"))
	add("root cross-signed and expired", plainRoot, leaf(plainRoot), ca(stranger, "R", expired))
	a, b := ca(ca(nil, "B"), "A"), ca(ca(nil, "A"), "B")
	add("loop", plainRoot, leaf(a), a, b)
	add("loop with an exit", plainRoot, leaf(a), a, b, ca(plainRoot, "B"))
	maze := []*certificate{leaf(ca(nil, "M", keyed("0")))}
	for from := range 5 {
		for to := range 5 {
			maze = append(maze, ca(ca(nil, "M", keyed(fmt.Sprint(from))), "M", keyed(fmt.Sprint(to))))
		}
	}
	add("maze", plainRoot, maze...)
	old := root(expired)
	renewed := root()
	add("root renewed", old, leaf(old)).trusted = []*certificate{old, renewed}
	old, renewed = root(keyed("old")), root()
	add("root with a new key", old, leaf(renewed)).trusted = []*certificate{old, renewed}

	own := func() option { return subject(cn(utf8String, fmt.Sprint("T", len(chains)))) }
	trusted := ca(stranger, "T", own())
	add("trusted intermediate CA", trusted, leaf(trusted))
	for _, row := range []struct {
		name   string
		parent *certificate
		change option
	}{
		{"self-signed", nil, nil}, {"self-signed CA", nil, pathLength(0)}, {"of a stranger", stranger, nil},
		{"expired", nil, expired}, {"for servers", nil, with(usagesID, false, seq(oid("1.3.6.1.5.5.7.3.1")))},
		{"requiring a policy", nil, policy("require=0")}, {"with a critical extension", nil, with(private+"1", true, null)},
	} {
		trusted = leaf(row.parent, own(), row.change)
		add("trusted leaf "+row.name, trusted, trusted)
	}
	trusted = leaf(nil, own())
	add("trusted leaf as an issuer", trusted, leaf(trusted))
	trusted = leaf(nil, own(), pathLength(0))
	add("trusted leaf's twin", trusted, leaf(nil, own(), serial("\x02")))
	add("self-signed leaf", plainRoot, leaf(nil))
}

func algorithms() {
	for _, row := range []string{
		"rsa2048 md5 sha1 sha224 sha256 sha384 sha512 sha256-bare sha256-pss sha384-pss sha512-pss sha256-pss-bare sha256-pss-salt-20",
		"rsa1024 sha256", "rsa4096 sha256", "p224 sha256", "p256 sha1 sha224 sha256 sha384 sha512 sha256-null",
		"p384 sha256 sha384 sha512", "p521 sha256 sha384 sha512",
	} {
		words := strings.Fields(row)
		for _, hash := range words[1:] {
			line("signed by "+words[0]+" with "+hash, nil, keyed(words[0]), hashed(hash))
		}
	}
	line("root signs itself with sha1", all(keyed("p256"), hashed("sha1")), nil)
	line("CA signed with sha1", keyed("p256"), hashed("sha1"), nil)
	for _, name := range []string{"rsa2048", "p256", "p521"} {
		line("bad signature by "+name, nil, keyed(name), func(c *certificate) { c.badSignature = true })
		line("leaf key "+name, nil, keyed(name))
	}
}

func subjects() {
	for _, row := range []struct {
		name  string
		tag   byte
		texts []string
	}{
		{"UTF8", utf8String, []string{"j\u00fcrgen", "j\xfcrgen", "root\x00x", ""}},
		{"Printable", printableString, []string{"a-1 (b)", "*.a&b", "a_1", "a@b"}},
		{"T61", t61String, []string{"a_1", "j\xfcrgen", "j\u00fcrgen"}},
		{"IA5", ia5String, []string{"a@b", "j\u00fcrgen"}},
		{"Numeric", numericString, []string{"1 2", "root"}},
		{"BMP", bmpString, []string{"root", "\x00a\x00_\x001", "\x00a\x00\x00", "\x00a\x00\x00\x00\x00", "\x00a\x00", "\xd8\x3d\xde\x00", "\xff\xfe", "\xfd\xd0"}},
		{"Universal", universalString, []string{"\x00\x00\x00a"}},
		{"Visible", visibleString, []string{"root"}},
		{"Octet", 4, []string{"root"}},
		{"context-specific", 0x8c, []string{"root"}},
		{"constructed", 0x2c, []string{"\x0c\x04root"}},
	} {
		for _, value := range row.texts {
			line(fmt.Sprintf("common name %s %+q", row.name, value), nil, subject(cn(row.tag, value)))
		}
	}
	first, second := attribute("2.5.4.3", text(utf8String, "b")), attribute("2.5.4.3", text(utf8String, "a"))
	line("two common names", nil, subject(rdn(first), rdn(second)))
	line("two common names in one set", nil, subject(rdn(first, second)))
	line("common name before an empty set", nil, subject(rdn(first), rdn(), rdn(second)))
	line("common name before a damaged set", nil, subject(rdn(first), null, rdn(second)))
	line("common name before a damaged attribute", nil, subject(rdn(first, null, second)))
	line("no common name", nil, subject(org(utf8String, "C")))
	belowRoot("empty subject", subject())
	belowRoot("organization in BMP", subject(org(bmpString, "\x00C"), cn(utf8String, "a")))
	belowRoot("organization malformed", subject(org(printableString, "C_"), cn(utf8String, "a")))
	for _, name := range []string{"dns:\xc3\xa4.test", "dns:", "dns:a b", "mail:\xc3\xa4@c.test", "mail:nobody", "octets:abc", "upn:o@c.test", "dir:C", "id:1.2.3",
		"uri:urn:a:b", "uri:", "uri:a/b", "uri::a", "uri:1:a", "uri:s://c.test./", "uri:s://a b/", "uri:s://c.test:x/", "uri:s://c.test/a b", "uri:s://c.test/%zz", "uri:s://c.test/?%zz",
		"uri:s://c%2etest", "uri:s://c.test/\n", "uri:s://[::1]/", "uri:s://[c.test]/", "uri:s://a\\b@c.test", "uri:s://c.test\\a", "uri:s:///a"} {
		line(fmt.Sprintf("odd name %+q", name), nil, names(name))
	}
	line("names critical", nil, all(subject(), critical(namesID, true)))
	line("names critical and all unknown", nil, all(onlyNames("upn:o@c.test"), critical(namesID, true)))
	line("names empty", nil, onlyNames())
}

func hosts() {
	for _, row := range [][]string{
		{"dns:a.c.test", "A.C.test", "a.c.test.", "b.c.test"}, {"dns:A.c.test.", "a.c.test"},
		{"dns:*.c.test", "a.c.test", "c.test", "a.b.c.test", "a_b.c.test", "-a.c.test"}, {"dns:*.test", "c.test"},
		{"dns:*", "test"}, {"dns:a*.test", "ab.test"}, {"dns:a.*.test", "a.c.test"}, {"dns:1.2", "1.2"},
		{"dns:127.0.0.1", "127.0.0.1"}, {"dns:*.0.0.1", "127.0.0.1"}, {"ip:::ffff:127.0.0.1", "127.0.0.1"},
		{"ip:::1", "[::1]", "127.0.0.1"}, {"uri:s://leaf", "leaf"},
	} {
		for _, host := range row[1:] {
			line("host "+host+" for "+row[0], nil, onlyNames(row[0])).host = host
		}
	}
	line("host in the common name", nil, without(namesID)).host = "leaf"
}

// The list that the server has. It names one serial number.
var lister, listed = ca(plainRoot, "lister"), "\x10\x00"

func revocations() {
	revoked := serial(listed)
	add("list: leaf revoked", plainRoot, leaf(lister, revoked), lister)
	add("list: another leaf", plainRoot, leaf(lister, serial("\x10\x01")), lister)
	line("list: leaf of another CA", nil, nil, revoked)
	line("list: CA of another CA", nil, revoked, nil)
	line("list: root", revoked, nil)
	below, twin := ca(lister, "below", revoked), ca(plainRoot, "lister", revoked)
	add("list: CA revoked", plainRoot, leaf(below), below, lister)
	add("list: its own issuer, sent", plainRoot, leaf(twin), twin)
	add("list: unrelated certificate", plainRoot, leaf(lister), lister, below)
	trusted := ca(plainRoot, "listed", revoked)
	add("list: trusted CA of another CA", trusted, leaf(trusted))
	add("list: trusted CA of another CA, sent", trusted, leaf(trusted), trusted)
	add("list: its own issuer, trusted", twin, leaf(twin))
	trusted = ca(lister, "trusted below", revoked)
	add("list: trusted CA revoked", trusted, leaf(trusted))
}
