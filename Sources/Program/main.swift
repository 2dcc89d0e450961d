import ApusNodeCommand

Program.run()
