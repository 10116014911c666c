# shellcheck shell=bash
# programs: buildkitd buildctl
# Each commit gets an image of its own, and a failed one leaves the previous image running.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
buildkit_image
image other:1
sed -i 's/volumes:.*/build: ./; s/bb:1/other:1/; /command:/d' compose.yaml
printf 'FROM bb:1\nCOPY html /www\nCMD ["httpd", "-f", "-p", "80", "-h", "/www"]\n' >Dockerfile
push first
stead git add -poll 0 "$URL"
echo two >html/index.html
deploy second
echo 'CMD ["false"]' >>Dockerfile
refuses 'The previous commit is running' deploy crashes
echo 'RUN echo no luck; false' >>Dockerfile
refuses 'no luck' deploy unbuildable
sed -i "s|build: .|build: $WORK/tmp|" compose.yaml
touch "$WORK/tmp/Dockerfile"
refuses 'leads out' deploy outside
[ "$(page)" = two ]
stead image list -json | jq -e 'any(.References | any(endswith("/bb:1")) and any(endswith("/other:1")))'
stead image list -json | jq -e --arg crashed "$(git rev-parse --short=8 HEAD~2)" 'all(.References | all(contains($crashed) | not))'
stead undo -yes site
[ "$(page)" = one ]
