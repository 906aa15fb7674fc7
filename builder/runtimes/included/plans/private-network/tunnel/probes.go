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

func startProber(own device) (*prober, error) {
	// Accept only packets that WireGuard has authenticated.
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		raw.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), interfaceName) })
		return err
	}}
	address := netip.AddrPortFrom(own.address.Addr(), own.port+1)
	socket, err := config.ListenPacket(context.Background(), "udp4", address.String())
	if err != nil {
		return nil, err
	}
	p := &prober{socket: socket.(*net.UDPConn), port: address.Port(),
		large: make([]byte, own.mtu-headerBytes), last: map[netip.Addr]responses{}}
	p.large[0] = probeRequest
	go p.receive()
	return p, nil
}

func (p *prober) receive() {
	packet := make([]byte, 1<<16)
	for {
		size, source, err := p.socket.ReadFromUDPAddrPort(packet)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil || size == 0:
		case packet[0] == probeRequest:
			packet[0] = probeResponse
			p.socket.WriteToUDPAddrPort(packet[:size], source)
		case packet[0] == probeResponse:
			p.mutex.Lock()
			last := p.last[source.Addr()]
			last.small = time.Now()
			if size == len(p.large) {
				last.large = last.small
			}
			p.last[source.Addr()] = last
			p.mutex.Unlock()
		}
	}
}

// send ignores errors, because a missing response has the same meaning.
func (p *prober) send(address netip.Addr) {
	p.socket.SetWriteDeadline(time.Now().Add(interval))
	for _, packet := range [][]byte{p.large[:1], p.large} {
		p.socket.WriteToUDPAddrPort(packet, netip.AddrPortFrom(address, p.port))
	}
}

func (p *prober) lastResponses(address netip.Addr) responses {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return p.last[address]
}
