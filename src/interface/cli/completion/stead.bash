# Completion for stead. Candidates come from the binary; without any, bash completes file names.
_stead() {
  local line=${COMP_LINE:0:COMP_POINT} words candidate
  # COMP_WORDS is also split at "=" and ":", so split the line again.
  read -ra words <<<"$line"
  [[ $line == *[[:space:]] ]] && words+=("")
  # Bash replaces only the text after the last of those separators, which is $2.
  local kept=${words[-1]%"$2"}
  COMPREPLY=()
  while IFS=$'\t' read -r candidate _; do
    COMPREPLY+=("${candidate#"$kept"}")
  done < <(command stead __complete "${words[@]:1}" 2>/dev/null)
}
complete -o default -F _stead stead
