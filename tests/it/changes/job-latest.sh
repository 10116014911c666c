# shellcheck shell=bash
# A job file on `latest` pulls at each start, but its rollback and its undo return to the image that ran.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
cat >job.hcl <<END
variable "note" {}
job "demo" {
  meta { stead_auto_update_observe = "2s" }
  update { min_healthy_time = "2s" }
  task "web" {
    driver = "docker"
    env { NOTE = var.note }
    restart { attempts = 0 }
    config {
      image   = "$REGISTRY/demo"
      init    = true
      volumes = ["$WORK/files:/data"]
    }
  }
}
END
inside() { stead app exec demo web sh -ec "$1"; }
deploy() {
  VERSION=$1 release latest "${2:-}"
  stead job run -rollback -var "note=$1" job.hcl
}
deploy first
write kept
exits 1 'with its data' deploy bad "$CRASH"
has 'first on first kept'
exits 0 'held at' stead app status demo
exits 0 'by rollback' stead app history demo

deploy second
deploy third
has 'third on first second third kept'
stead app undo -yes demo
has 'second on first second kept'
