"""PySyncObj derives its key anew for every object that encrypts, for a tenth of a second of CPU
each. Here it does so once for each password."""

import functools

import pysyncobj.syncobj
import pysyncobj.utility
from pysyncobj.encryptor import getEncryptor


def derive_once():
    """To be called before the objects are created."""
    pysyncobj.syncobj.getEncryptor = pysyncobj.utility.getEncryptor = _encryptor


_encryptor = functools.cache(getEncryptor)
