terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}

variable "size" { type = number }

locals {
  namespace = kubernetes_namespace_v1.shop.metadata[0].name
  labels    = { app = "web" }
}

resource "kubernetes_namespace_v1" "shop" {
  metadata { name = "shop" }
}

resource "kubernetes_secret_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  data = { password = "test" }
}

resource "kubernetes_service_account_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
}

resource "kubernetes_persistent_volume_claim_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    access_modes = ["ReadWriteOnce"]
    resources { requests = { storage = "1Gi" } }
  }
  # The default class binds it once a pod uses it.
  wait_until_bound = false
}

resource "kubernetes_deployment_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    replicas = var.size
    selector { match_labels = local.labels }
    template {
      metadata { labels = local.labels }
      spec {
        service_account_name = kubernetes_service_account_v1.web.metadata[0].name
        container {
          name  = "web"
          image = "nginx:1.16.1"
          env_from {
            secret_ref { name = kubernetes_secret_v1.web.metadata[0].name }
          }
          resources { requests = { cpu = "10m", memory = "16Mi" } }
          volume_mount {
            name       = "data"
            mount_path = "/data"
          }
        }
        volume {
          name = "data"
          persistent_volume_claim { claim_name = kubernetes_persistent_volume_claim_v1.web.metadata[0].name }
        }
      }
    }
  }
}

resource "kubernetes_service_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    type     = "NodePort"
    selector = local.labels
    port { port = 80 }
  }
}

resource "kubernetes_network_policy_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    policy_types = ["Ingress"]
    pod_selector { match_labels = local.labels }
    ingress {
      from {
        pod_selector { match_labels = local.labels }
      }
      ports { port = 80 }
    }
  }
}

# The provider takes the type of a built-in kind from /openapi/v2, and that of a custom one from its CRD.
resource "kubernetes_manifest" "built_in" {
  manifest = {
    apiVersion = "v1"
    kind       = "ConfigMap"
    metadata   = { name = "untyped", namespace = local.namespace }
    data       = { size = tostring(var.size) }
  }
}

resource "kubernetes_manifest" "custom" {
  manifest = {
    apiVersion = "example.com/v1"
    kind       = "Widget"
    metadata   = { name = "first", namespace = local.namespace }
    spec       = { size = var.size, tags = ["a", "b"] }
  }
}
