// Command etcd is the current etcd server, a baseline for scripts/bench. Debian has only 3.4.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
