#compdef stead
# Completion for stead. Candidates come from the binary; without any, zsh completes file names.
_stead() {
  local -a candidates
  candidates=(${(f)"$(command stead __complete "${(@Q)words[2,CURRENT]}" 2>/dev/null)"})
  if (( $#candidates )); then
    candidates=("${(@)candidates//$'\t'/:}")
    _describe stead candidates
  else
    compset -P '-*='
    _files
  fi
}

# This file is either autoloaded from fpath or sourced.
if [[ $funcstack[1] == _stead ]]; then
  _stead "$@"
else
  compdef _stead stead
fi
