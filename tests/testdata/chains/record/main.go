// Generates certificate chains, and records whether a real etcd accepts each from a client and
// whether a real etcdctl accepts it from a server. See ../README.md.
package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: record DIRECTORY-OF-ETCD OUTPUT-DIRECTORY")
	}
	programs, output := must(filepath.Abs(os.Args[1])), must(filepath.Abs(os.Args[2]))
	// All sockets are files in here; a unixs:// endpoint's file name is also the expected host.
	scratch := must(os.MkdirTemp("", "chains"))
	defer os.RemoveAll(scratch)
	check(os.Chdir(scratch))

	generate()
	var bundle []byte
	for _, c := range chains {
		for _, trusted := range c.trusted {
			if block := armor("CERTIFICATE", trusted.der()); !bytes.Contains(bundle, block) {
				bundle = append(bundle, block...)
			}
		}
	}
	write("bundle.crt", bundle)
	write("list.crl", revocationList())
	etcd := startEtcd(programs)
	defer etcd.Wait()
	defer etcd.Process.Kill()

	var certificates [][]byte
	numbers := func(list []*certificate) string {
		var found []string
		for _, c := range list {
			index := slices.IndexFunc(certificates, func(der []byte) bool { return bytes.Equal(der, c.der()) })
			if index < 0 {
				index, certificates = len(certificates), append(certificates, c.der())
			}
			found = append(found, fmt.Sprint(index))
		}
		return strings.Join(found, ",")
	}
	var table strings.Builder
	table.WriteString("name\tas client\tas server\tcommon name\thost\tkey\ttrusted\tsent\n")
	for _, c := range chains {
		commonName := ""
		if parsed, err := x509.ParseCertificate(c.sent[0].der()); err == nil {
			commonName = parsed.Subject.CommonName
		}
		keyName := c.sent[0].key
		write(filepath.Join(output, keyName+".key"), privateKey(keyName))
		table.WriteString(strings.Join([]string{c.name, verdict(c, asClient(c)), verdict(c, asServer(programs, c)),
			string(must(json.Marshal(commonName))), c.host, keyName, numbers(c.trusted), numbers(c.sent)}, "\t") + "\n")
	}
	write(filepath.Join(output, "verdicts.tsv"), []byte(table.String()))
	write(filepath.Join(output, "certificates.der"), bytes.Join(certificates, nil))
	write(filepath.Join(output, "list.crl"), revocationList())
}

// verdict tells a refusal from a failure of the recording, such as a timeout.
func verdict(c *chain, err error) string {
	if err == nil {
		return "accepted"
	}
	if !strings.Contains(err.Error(), "remote error: tls:") {
		panic(fmt.Sprint(c.name, ": ", err))
	}
	return "refused"
}

func startEtcd(programs string) *exec.Cmd {
	write("member.crt", armor("CERTIFICATE", leaf(plainRoot).der()))
	write("member.key", privateKey("leaf"))
	etcd := exec.Command(filepath.Join(programs, "etcd"), "--data-dir=data",
		"--listen-client-urls=unixs://client:0", "--advertise-client-urls=unixs://client:0",
		"--listen-peer-urls=unix://peer:0", "--initial-advertise-peer-urls=unix://peer:0",
		"--initial-cluster=default=unix://peer:0", "--cert-file=member.crt", "--key-file=member.key",
		"--client-cert-auth", "--trusted-ca-file=bundle.crt", "--client-crl-file=list.crl")
	etcd.Stderr = must(os.Create("etcd.log"))
	check(etcd.Start())
	for attempt := 0; asClient(chains[0]) != nil; attempt++ {
		if attempt == 300 {
			etcd.Process.Kill()
			panic("etcd did not start:\n" + string(must(os.ReadFile("etcd.log"))))
		}
		time.Sleep(100 * time.Millisecond)
	}
	return etcd
}

// asClient presents the chain to etcd and asks for its version.
func asClient(c *chain) error {
	socket, err := net.Dial("unix", "client:0")
	if err != nil {
		return err
	}
	defer socket.Close()
	check(socket.SetDeadline(time.Now().Add(time.Minute)))
	present := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return identity(c), nil }
	stream := tls.Client(socket, &tls.Config{InsecureSkipVerify: true, GetClientCertificate: present})
	// After a refusal the write may fail; the read still finds the alert.
	io.WriteString(stream, "GET /version HTTP/1.0\r\n\r\n")
	answer, err := io.ReadAll(stream)
	switch {
	case bytes.Contains(answer, []byte("etcdserver")):
		return nil
	case strings.HasPrefix(c.name, "list: ") && !os.IsTimeout(err):
		// etcd may check its list after the handshake, and close without an alert.
		return fmt.Errorf("remote error: tls: closed (%v)", err)
	}
	return fmt.Errorf("no answer: %v", err)
}

// asServer presents the chain to etcdctl.
func asServer(programs string, c *chain) error {
	listener := must(net.ListenUnix("unix", &net.UnixAddr{Name: c.host + ":1"}))
	defer listener.Close()
	check(listener.SetDeadline(time.Now().Add(time.Minute)))
	write("trusted.crt", each(c.trusted, func(one *certificate) []byte { return armor("CERTIFICATE", one.der()) }))
	etcdctl := exec.Command(filepath.Join(programs, "etcdctl"), "--cacert=trusted.crt", "--dial-timeout=1m",
		"--command-timeout=1m", "--endpoints=unixs://"+c.host+":1", "get", "k")
	check(etcdctl.Start())
	defer etcdctl.Wait()
	defer etcdctl.Process.Kill()
	socket, err := listener.Accept()
	if err != nil {
		return err
	}
	defer socket.Close()
	present := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return identity(c), nil }
	return tls.Server(socket, &tls.Config{GetCertificate: present, NextProtos: []string{"h2"}, SessionTicketsDisabled: true}).Handshake()
}

func identity(c *chain) *tls.Certificate {
	identity := &tls.Certificate{PrivateKey: key(c.sent[0].key)}
	for _, sent := range c.sent {
		identity.Certificate = append(identity.Certificate, sent.der())
	}
	return identity
}

func revocationList() []byte {
	signer, at := key(lister.key), moment("200101000000Z")
	algorithm, options := signatureAlgorithm(signer, "")
	body := seq(integer(1), algorithm, lister.subject, at, moment(forever), seq(seq(text(2, listed), at)))
	return seq(body, algorithm, tlv(3, []byte{0}, sign(signer, body, options)))
}

func privateKey(name string) []byte {
	return armor("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key(name))))
}

func armor(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func write(path string, content []byte) { check(os.WriteFile(path, content, 0o644)) }

func check(err error) { must(0, err) }
