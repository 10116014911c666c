# The job that containers.sh checks.

job "features" {
  group "g" {
    task "confined" {
      driver       = "container"
      kill_signal  = "SIGUSR1"
      kill_timeout = "20s"

      config {
        image   = "oci:/srv/image:web"
        init    = true
        cap_add = ["sys_admin"]
        command = "-c"
        args = [<<-END
          trap 'sleep 5; echo stopped by the agent; exit' USR1
          trap 'echo stopped by systemd; exit' TERM
          echo "program $(cat /proc/self/attr/current)" >/dev/stdout
          echo "init $(cat /proc/1/attr/current)" >/proc/1/fd/1
          busybox mount -t tmpfs none /www || echo mount denied
          mknod /dev/tun c 10 200 && true <>/dev/tun && echo tun opened
          sleep 300001 &
          wait
        END
        ]
      }

      resources {
        cpu    = 100
        memory = 48
      }
    }

    task "unconfined" {
      driver       = "container"
      kill_timeout = "1s"

      config {
        image        = "oci:/srv/image:web"
        cap_add      = ["sys_admin"]
        security_opt = ["apparmor=unconfined"]
        command      = "-c"
        args = [<<-END
          busybox mount -t tmpfs none /www && echo mount allowed
          until [ -e /local/go ]; do sleep 1; done
          dd if=/dev/zero of=/dev/null bs=100M count=1
          echo "dd exited with $?"
          exec sleep 300002
        END
        ]
      }

      resources {
        cpu    = 100
        memory = 32
      }
    }
  }
}
