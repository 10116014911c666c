# shellcheck shell=bash
# GitLab signs a delivery as the Standard Webhooks specification describes, with a token that it generates.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
key=0123456789abcdef0123456789abcdef
tag=$(printf 'id.1700000000.{}' | openssl dgst -sha256 -hmac $key -binary | base64)
deliver() { # SIGNATURES PAYLOAD [CURL_OPTION…]
  curl -s -o /dev/null -w '%{http_code}' -H 'webhook-id: id' -H 'webhook-timestamp: 1700000000' \
    -H "webhook-signature: $1" -d "$2" "${@:3}" "$STEAD_ADDR/ui/git/site@default/webhook"
}
set_secret() { echo "$1" >"$WORK/secret" && stead git update -detach -webhook-secret-file "$WORK/secret" site; }

stead git add -detach -poll 0 http://127.0.0.1:9000/site.git
generated="X-Gitlab-Token: $(field .WebhookSecret)"
[ "$(deliver "v1,$tag" '{}') $(deliver "v1,$tag" '{}' -H "$generated")" = "403 202" ]
refuses 'invalid webhook secret' set_secret ''
refuses 'invalid signing token' set_secret 'whsec_this-is-not-base64'
set_secret "whsec_$(printf %s $key | base64)"
[ "$(deliver "v1,$tag" '{}') $(deliver "v1,AAAA v1,$tag" '{}' -H "$generated")" = "202 202" ]
[ "$(deliver "v1,$tag" '[]') $(deliver v1, '{}' -H "$generated")" = "403 403" ]
