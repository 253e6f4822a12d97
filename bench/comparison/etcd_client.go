// etcd's own client, answering what programs/coordination.ts answers for ours.
// Its arguments are the members' endpoints. Load goes straight to the leader, as ours does.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

var endpoints = os.Args[1:]
var value = strings.Repeat("x", 256)

func must[T any](it T, err error) T {
	if err != nil {
		panic(err)
	}
	return it
}

func dial(to ...string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: to}))
}

// The place of the leader among the endpoints and its term, once all members know of one.
func settled(client *clientv3.Client) (leader int, term uint64) {
	for ; ; time.Sleep(50 * time.Millisecond) {
		leader = -1
		led := 0
		for at, endpoint := range endpoints {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			status, err := client.Status(ctx, endpoint)
			cancel()
			if err != nil || status.Leader == 0 {
				break
			}
			led++
			if status.Leader == status.Header.MemberId {
				leader, term = at, status.RaftTerm
			}
		}
		if led == len(endpoints) && leader >= 0 {
			return
		}
	}
}

func load(leader, what string, inFlight int, ms float64) map[string]float64 {
	client := dial(leader)
	defer client.Close()
	session := must(concurrency.NewSession(client))
	defer session.Close()
	ctx := context.Background()
	var calls atomic.Int64
	var callers sync.WaitGroup
	began := time.Now()
	callers.Add(inFlight)
	for i := 0; i < inFlight; i++ {
		go func() {
			defer callers.Done()
			for ok := true; ok; ok = time.Since(began).Seconds()*1000 < ms {
				key := fmt.Sprint("key-", calls.Add(1)%1000)
				switch what {
				case "write":
					must(client.Put(ctx, key, value))
				case "read":
					must(client.Get(ctx, key))
				case "lock":
					lock := concurrency.NewMutex(session, "lock/"+key)
					must(0, lock.Lock(ctx))
					must(0, lock.Unlock(ctx))
				}
			}
		}()
	}
	callers.Wait()
	made := float64(calls.Load())
	return map[string]float64{"calls": made, "perSecond": made / time.Since(began).Seconds()}
}

// A write that went to a dead leader is answered after seconds, so it is soon made again.
func write(client *clientv3.Client) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		_, err := client.Put(ctx, "key-0", value)
		cancel()
		if err == nil {
			return
		}
	}
}

func main() {
	client := dial(endpoints...)
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	out.Encode(map[string]string{"ready": ""})
	for {
		var asked struct {
			Id       int
			Command  string
			Argument struct {
				What     string
				InFlight int
				Ms       float64
			}
		}
		if in.Decode(&asked) != nil {
			return
		}
		var result any
		switch it := asked.Argument; asked.Command {
		case "settled":
			leader, term := settled(client)
			result = map[string]any{"leader": leader, "term": term}
		case "load":
			leader, _ := settled(client)
			result = load(endpoints[leader], it.What, it.InFlight, it.Ms)
		case "write":
			write(client)
		}
		out.Encode(map[string]any{"id": asked.Id, "result": result})
	}
}
