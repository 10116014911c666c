#!/usr/bin/env bash
# Failed jobs start again once their dependency is back, or their status says that they will not.
# agent: plugin "raw_exec" {
# agent:   config { enabled = true }
# agent: }
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

config=$'command = "/bin/sh"\n'"args = [\"-c\", \"test -e $PWD/database && echo up && exec sleep 999\"]"
common=$(
  block update 'min_healthy_time = "1s"' 'healthy_deadline = "2s"' 'progress_deadline = "6s"'
  block restart 'attempts = 0' 'mode = "fail"'
)$'\n'
python3 -c 'import http.server as http
class Hook(http.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["content-length"])), flush=True)
        self.send_response(200)
        self.end_headers()
http.HTTPServer(("127.0.0.1", 9000), Hook).serve_forever()' >alerts &
eventually curl -so /dev/null http://127.0.0.1:9000/
stead alert add webhook http://127.0.0.1:9000/

submit retried raw_exec "$config" '' "$common$(block reschedule 'delay = "5s"' 'delay_function = "constant"' 'unlimited = true')"
submit ended raw_exec "$config" '' "$common$(block reschedule 'attempts = 0' 'unlimited = false')"
job system raw_exec "$config" '' "$common"
sed -i '1a type = "system"' system.hcl
stead job run -detach system.hcl
for name in retried ended system; do
  eventually prints '"Status":"failed"' api "job/$name/deployment"
done
eventually shows 'Future Rescheduling Attempts' stead job status system
lacks 'Retries have ended' stead job status system

eventually grep -q 'Job retried failed to deploy' alerts
touch database
eventually prints up logs retried
eventually prints up logs system
shows 'Retries have ended' stead job status ended
shows 'stead job eval -force-reschedule ended' stead job status ended
stead job eval -force-reschedule -detach ended
eventually prints up logs ended
lacks 'Retries have ended' stead job status ended
for name in retried system; do
  eventually grep -q "Resolved: Job $name failed to deploy" alerts
done
