package statuscmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// IsTerminal reports whether a person could answer on in.
func IsTerminal(in io.Reader) bool {
	file, isFile := in.(*os.File)
	return isFile && term.IsTerminal(int(file.Fd()))
}

// ReadAnswer returns a line without its blanks. It leaves its read behind when ctx ends, since a terminal's read cannot
// be canceled.
func ReadAnswer(ctx context.Context, in io.Reader) (string, error) {
	answered := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // the end of the input is an empty answer
		answered <- strings.TrimSpace(line)
	}()

	select {
	case <-ctx.Done():
		return "", ErrInterrupted
	case answer := <-answered:
		return answer, nil
	}
}

// AddYes gives cmd the flag --yes. The returned function asks whether to go on, and fails unless the user agrees.
func AddYes(cmd *cobra.Command) (confirm func(context.Context) error) {
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask")
	return func(ctx context.Context) error {
		if *yes {
			return nil
		}
		if !IsTerminal(cmd.InOrStdin()) {
			return WithNext(errors.New("there is no terminal to ask on, so nothing was changed"), status.Next{Why: "To go on, add --yes.", Command: Again(cmd, "--yes")})
		}

		_, _ = fmt.Fprint(cmd.OutOrStdout(), "Go on? [y/N] ")
		answer, err := ReadAnswer(ctx, cmd.InOrStdin())
		if err == nil && !slices.Contains([]string{"y", "yes"}, strings.ToLower(answer)) {
			return errors.New("the answer is not yes, so nothing was changed")
		}
		return err
	}
}

// credentialFlags are not repeated on the screen.
var credentialFlags = []string{"token", "password"}

// Again returns the command line of cmd, with one more flag.
func Again(cmd *cobra.Command, flag string) string {
	words := []string{cmd.CommandPath()}
	for _, arg := range cmd.Flags().Args() {
		words = append(words, release.ShellWord(arg))
	}

	cmd.Flags().Visit(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		if list, isList := f.Value.(pflag.SliceValue); isList {
			values = list.GetSlice()
		}
		for _, value := range values {
			if !slices.Contains(credentialFlags, f.Name) {
				words = append(words, release.ShellWord("--"+f.Name+"="+value))
			}
		}
	})
	return strings.Join(append(words, flag), " ")
}
