// Does with go-redis what cluster.py describes.
package main

import (
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"gopkg.in/redis.v5"
)

func main() {
	var addresses []string
	for _, url := range os.Args[2:] {
		addresses = append(addresses, strings.Trim(strings.TrimPrefix(url, "redis://"), "/"))
	}
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, ReadTimeout: time.Second})
	for number := 0; ; number++ {
		time.Sleep(5 * time.Millisecond)
		key := fmt.Sprintf("%s:%d", os.Args[1], number%512)
		if client.SAdd(key, number).Err() != nil {
			continue
		}
		if found, err := client.SIsMember(key, number).Result(); found {
			fmt.Println(number)
		} else if err == nil {
			log.Fatalf("%s lacks %d", key, number)
		}
	}
}
