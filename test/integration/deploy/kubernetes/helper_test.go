//go:build kubernetes && linux

package kubernetes_test

import (
	"context"
	"io"
	"net"
	"os/signal"
	"syscall"
	"time"
)

// proxyDelay is how late the helper's proxy begins to listen.
const proxyDelay = 8 * time.Second

// help is the program of the image "helper". Without arguments it only waits, as the sandbox of a pod does. With two addresses it is a proxy.
func help(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if len(args) == 2 {
		<-time.After(proxyDelay)
		listener, err := net.Listen("tcp", args[0])
		if err != nil {
			return err
		}
		go forward(listener, args[1])
	}
	<-ctx.Done()
	return nil
}

// forward passes connections on to an address, until the listener is closed.
func forward(listener net.Listener, to string) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", to)
		if err != nil {
			_ = client.Close()
			continue
		}
		go pass(client, server)
		go pass(server, client)
	}
}

func pass(from, to net.Conn) {
	_, _ = io.Copy(to, from) // the peers see an error as the end of the connection
	_ = to.Close()
}
