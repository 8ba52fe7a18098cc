apiVersion: v2
name: quorate
description: A coordination server with etcd's API, workflows and a load balancer
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.27.0-0"
