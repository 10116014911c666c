# shellcheck shell=bash source-path=SCRIPTDIR disable=SC2016
# The java driver runs the host's runtime with the isolation and the limits of an exec task.
# shellcheck source=functions.sh
. "$HARNESS/../drivers/functions.sh"

cat >App.java <<'END'
public class App {
    public static void main(String[] args) throws Exception {
        Runtime runtime = Runtime.getRuntime();
        runtime.addShutdownHook(new Thread(() -> System.out.println("hook ran")));
        System.out.printf("%s %s as %s in %s, heap fits: %b%n", System.getProperty("word"), args[0],
            System.getProperty("user.name"), System.getProperty("user.dir"), runtime.maxMemory() < 300 << 20);
        Thread.sleep(999999);
    }
}
END
javac App.java
jar cfe app.jar App App.class
busybox httpd -p 127.0.0.1:8000
task='artifact { source = "http://127.0.0.1:8000/app.jar" }
kill_timeout = "30s"'
options=$'\njvm_options = ["-Dword=hello"]\nargs = ["${NOMAD_JOB_NAME}"]'

shows "driver.java.version += $(java -version 2>&1 | cut -sd'"' -f2)$" attributes
shows 'no file "local/app.jar"' checked java 'jar_path = "local/app.jar"'
shows 'unless `class`' checked java 'args = ["a"]'
submit jar java 'jar_path = "local/app.jar"'"$options" "$task"
eventually prints hello logs jar
shows 'hello jar as nobody in /, heap fits: true' logs jar
shows 'No such file' inside jar "ls $PWD"
submit root java 'class = "App"' 'user = "root"'
eventually prints 'running as user `root` is not allowed' events root
stop root

pid=$(pgrep -x java)
configure 'plugin "java" {
  config {
    enabled          = true
    allow_caps       = ["chown"]
    default_pid_mode = "host"
  }
}'
eventually prints 'driver.java.vm .*mixed mode' attributes
[ "$(pgrep -x java)" = "$pid" ]
stop jar
shows 'hook ran' logs jar
shows 'allow_caps.*plugin "java"' submit caps java $'class = "App"\ncap_add = ["kill"]'
stop caps

# A runtime outside the system directories.
mkdir /run/jdk
mount --bind -o ro "$(realpath "$(type -P java)" | sed 's,/bin/java$,,')" /run/jdk
PATH=/run/jdk/bin:$PATH restart_agent KILL
submit class java $'class = "App"\nclass_path = "app.jar"\nwork_dir = "/local"'"$options" "$task"
eventually prints 'hello class as nobody in /local' logs class
shows "/run/jdk/bin/java" pgrep -ax java
shows inside.sh inside class 'tr -d "\0" </proc/1/cmdline'

configure 'client { options { "driver.denylist" = "exec,docker" } }'
eventually prints '^0$' eval 'attributes | grep -cE "driver.(java|containerd)" || true'
