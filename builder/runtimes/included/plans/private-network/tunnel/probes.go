package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A probe is a UDP datagram whose first byte is its kind. The response has the same size.
const (
	probeRequest  = 1
	probeResponse = 2
	headerBytes   = 28 // IPv4 and UDP
)

// responses holds the times of the last responses to a minimal and to a full-size probe.
type responses struct{ small, large time.Time }

// prober exchanges probes with the peers through the tunnel.
type prober struct {
	socket *net.UDPConn
	port   uint16
	large  []byte
	mutex  sync.Mutex
	last   map[netip.Addr]responses
}

// bindToTunnel makes a socket accept only packets that WireGuard has authenticated.
func bindToTunnel(_, _ string, raw syscall.RawConn) (err error) {
	raw.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), interfaceName) })
	return err
}

func startProber(own device) (*prober, error) {
	config := net.ListenConfig{Control: bindToTunnel}
	address := netip.AddrPortFrom(own.address.Addr(), own.port+1)
	socket, err := config.ListenPacket(context.Background(), "udp4", address.String())
	if err != nil {
		return nil, err
	}
	p := &prober{socket: socket.(*net.UDPConn), port: address.Port(),
		large: make([]byte, own.mtu-headerBytes), last: map[netip.Addr]responses{}}
	p.large[0] = probeRequest
	go p.respond()
	return p, nil
}

func (p *prober) respond() {
	packet := make([]byte, 1<<16)
	for {
		size, source, err := p.socket.ReadFromUDPAddrPort(packet)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil && size > 0 && packet[0] == probeRequest {
			packet[0] = probeResponse
			p.socket.WriteToUDPAddrPort(packet[:size], source)
		}
	}
}

// probe sends a minimal and a full-size request, and records the responses. It ignores errors,
// because a missing response has the same meaning.
//
// Each call uses a new source port. A stateful firewall would accept requests on a known pair of
// ports as part of an established connection, although it refuses the application's connections.
func (p *prober) probe(address netip.Addr, timeout time.Duration) {
	dialer := net.Dialer{Control: bindToTunnel}
	connection, err := dialer.Dial("udp4", netip.AddrPortFrom(address, p.port).String())
	if err != nil {
		return
	}
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(timeout))
	connection.Write(p.large[:1])
	connection.Write(p.large)
	packet := make([]byte, len(p.large))
	for size := 0; size < len(p.large); {
		if size, err = connection.Read(packet); err != nil {
			return
		}
		p.record(address, size)
	}
}

func (p *prober) record(address netip.Addr, size int) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	last := p.last[address]
	last.small = time.Now()
	if size == len(p.large) {
		last.large = last.small
	}
	p.last[address] = last
}

func (p *prober) lastResponses(address netip.Addr) responses {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return p.last[address]
}
