package cluster

import "syscall"

// dieWithParent has the kernel kill the component if its parent dies.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
