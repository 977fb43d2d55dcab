# Begins the shell in a machine that stands still. ROWS is set if a person sits at the terminal.
# shellcheck shell=sh
cd /run/tribunal/files/nodes 2>/dev/null || cd /
shell=$(command -v bash || command -v sh)
if [ -z "$ROWS" ]; then
    # Lines from a file or a pipe: no prompts, and what is read is not shown.
    stty -echo -onlcr
    exec setsid -c "$shell" -c "$shell 2>&1 | cat"
fi
stty sane rows "$ROWS" cols "$COLS"
ps -N --ppid 2 -p 2 -o pid,stat,args 2>/dev/null || ps
export PS1='\W # '
exec setsid -c "$shell"
