# shellcheck shell=bash
# The `app` commands work on a job file. Its history names changed variables, and git supplies HCL variables.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0 'echo started'
cat >demo.nomad.hcl <<END
variable "word" {}
variable "site" { default = "none" }
variable "token" { default = "none" }
job "demo" {
  update { min_healthy_time = "1s" }
  task "web" {
    driver = "docker"
    env { WORDS = "\${var.word} \${var.site} \${var.token}" }
    config {
      image   = "$REGISTRY/demo:1.0.0"
      init    = true
      volumes = ["$WORK/files:/data"]
    }
  }
}
END
words() { stead app exec demo web sh -c "echo \$WORDS"; }
stead job run -var word=tiger-lily demo.nomad.hcl
exits 0 'demo .*job file' stead app status
exits 0 'demo:1.0.0' stead app status demo
exits 0 started stead app logs demo
is "$(words)" 'tiger-lily none none'
stead app restart demo
stead app stop demo
exits 0 'demo .*[sS]topped' stead app status
stead app start demo
eventually prints '^3$' grep -c . "$WORK/files/starts"
exits 1 'comes from a job file' stead app env demo A=b

stead var put nomad/jobs/demo password=tiger-moth
stead job run -var word=tiger-shark demo.nomad.hcl
exits 0 'changed the variable nomad/jobs/demo' stead app history demo
exits 0 var.word stead app history demo
exits 1 '^0$' grep -c tiger <<<"$(stead history -json demo)"
stead app delete -yes demo

serve_git
echo 'word = "own"' >demo.vars.hcl
printf '%s = "shared"\n' word site of_another_job >stead.vars.hcl
echo token=secret >"$WORK/values"
follow -env-file "$WORK/values"
eventually prints '^own shared secret$' words
echo 'word = "edited"' >demo.vars.hcl
commit
stead git deploy demo
eventually prints '^edited shared secret$' words
