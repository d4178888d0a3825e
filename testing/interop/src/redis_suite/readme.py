"""Runs the examples of a README whose text comes by standard input, against the port that the first argument names.

Skips examples that need features of another server: those that contain one of the words in the other arguments.
"""

import doctest
import re
import sys


class Checker(doctest.OutputChecker):
    """A line for which the README shows no result may have any."""

    def check_output(self, want, got, flags):
        return not want or super().check_output(want, got, flags)


port, absent = sys.argv[1], sys.argv[2:]
blocks = re.findall(r"``` ?python\n(.*?)```", sys.stdin.read(), re.DOTALL)
chosen = [block for block in blocks if ">>>" in block and not any(word in block for word in absent)]
text = "\n".join(chosen).replace("port=6379", "port=" + port)
test = doctest.DocTestParser().get_doctest(text, {}, "README", None, 0)
runner = doctest.DocTestRunner(Checker(), optionflags=doctest.ELLIPSIS)
runner.run(test)
print(f"{runner.tries} lines of {len(chosen)} examples")
sys.exit(1 if runner.failures or not runner.tries else 0)
