# Completion for stead. Candidates come from the binary; without any, fish completes file names.
function __stead_complete
    set -l words (commandline --current-process --tokenize --cut-at-cursor)
    set -l current (commandline --current-token --cut-at-cursor)
    set -e words[1]
    set -l candidates (command stead __complete $words "$current" 2>/dev/null)
    if set -q candidates[1]
        printf '%s\n' $candidates
    else
        __fish_complete_path "$current"
    end
end

complete --command stead --no-files --arguments '(__stead_complete)'
