environment = "production"
queues      = { mail = 3 }
